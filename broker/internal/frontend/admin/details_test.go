package admin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestDetailsHaveNoContents(t *testing.T) {
	private := []byte("card-4111")
	for want, request := range map[string]proto.Message{
		`{"hidden":["runs"],"id":"7"}`:       &adminv1.RestoreRecordsRequest{Id: 7, Runs: private},
		`{"hidden":["key"],"name":"orders"}`: &adminv1.EraseRecordsRequest{Name: "orders", Key: private},
		`{"hidden":["secret"]}`:              &adminv1.CreateTokenResponse{Secret: string(private)},
		`{"stream":{"name":"orders"}}`:       &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "orders"}},
		`{"hidden":["id","value"],"messages":[{"subject":"a"}]}`: &logv1.ProduceStreamRequest{
			Messages: []*logv1.Message{{Subject: "a", Id: string(private), Value: private}}},
	} {
		before := proto.Clone(request)
		if got := strings.ReplaceAll(detailsOf(request), " ", ""); got != want { // protojson adds spaces at random
			t.Errorf("got %s, want %s", got, want)
		}
		if !proto.Equal(request, before) {
			t.Errorf("the request has changed to %v", request)
		}
	}
}
