package cli

import (
	"testing"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestWhichCallsChange(t *testing.T) {
	for _, c := range []struct {
		method  string
		request any
		want    bool
	}{
		{adminv1.ConsumerService_GetConsumer_FullMethodName, &adminv1.GetConsumerRequest{}, false},
		{adminv1.ConsumerService_SeekConsumer_FullMethodName, &adminv1.SeekConsumerRequest{ValidateOnly: true}, false},
		{adminv1.ConsumerService_SeekConsumer_FullMethodName, &adminv1.SeekConsumerRequest{}, true},
		{adminv1.QuotaService_SetQuota_FullMethodName, &adminv1.SetQuotaRequest{}, true},
	} {
		if isMutation(c.method, c.request) != c.want {
			t.Errorf("%s with %v: want %t", c.method, c.request, c.want)
		}
	}
}
