package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer"
)

func TestJoinClients(t *testing.T) {
	got := joinClients(slices.Values([]peer.Response[roster.Answer]{
		{Node: 2, Reply: roster.Answer{Clients: []roster.Info{{ID: "2-a"}, {ID: "2-b"}}, Count: 5}},
		{Node: 4, Err: context.DeadlineExceeded},
		{Node: 1, Reply: roster.Answer{Clients: []roster.Info{{ID: "1-z"}}, Count: 1}},
	}), 2)
	if len(got.Clients) != 2 || fmt.Sprintf("%s %s %d %v", got.Clients[0].ID, got.Clients[1].ID, got.Count, got.Silent) != "1-z 2-a 6 [4]" {
		t.Errorf("%+v", got)
	}
}
