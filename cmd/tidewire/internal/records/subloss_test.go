package records

import (
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestSubPrintsALossOnce(t *testing.T) {
	var said strings.Builder
	v := &sub{Connection: &cli.Connection{App: &cli.App{Err: &said}}, losses: map[string]bool{}}
	for _, message := range []string{"one", "one", "another"} {
		if !v.passable(&client.Error{Code: wire.CodeDataLoss, Message: message}) {
			t.Error("reading stops")
		}
	}
	if v.passable(&client.Error{Code: wire.CodeOffsetRange, Err: client.ErrOtherRecords}) {
		t.Error("reading continues in a restored stream")
	}
	if strings.Count(said.String(), "missing:") != 2 {
		t.Errorf("sub prints %q", &said)
	}
}
