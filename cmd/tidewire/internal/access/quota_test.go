package access

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestQuotaRowsShowUse(t *testing.T) {
	q := toQuotaJSON(&adminv1.Quota{Who: "shop", Limits: &adminv1.QuotaAmounts{ReadRecords: 10, Streams: 2}, Used: &adminv1.QuotaAmounts{Streams: 2, Connections: 7}, Reached: []string{"streams"}})
	if got := fmt.Sprint(quotaRows(new(cli.App), []quotaJSON{q})[1:]); got != "[[shop read_records 10/s 0/s no] [shop streams 2 2 yes]]" {
		t.Error(got)
	}
}
