package manage

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/raft"
)

// A node of an older version refuses the question.
func TestJoinClients(t *testing.T) {
	got := joinClients(slices.Values([]peer.Response[roster.Answer]{
		{Node: 2, Reply: roster.Answer{Clients: []roster.Info{{ID: "2-a"}, {ID: "2-b"}}, Count: 5}},
		{Node: 3, Err: fmt.Errorf("%w: this version does not know the question", raft.ErrRefused)},
		{Node: 4, Err: context.DeadlineExceeded},
		{Node: 1, Reply: roster.Answer{Clients: []roster.Info{{ID: "1-z"}}, Count: 1}},
	}), 2)
	if len(got.Clients) != 2 || fmt.Sprintf("%s %s %d %v %v", got.Clients[0].ID, got.Clients[1].ID, got.Count, got.Outdated, got.Silent) != "1-z 2-a 6 [3] [4]" {
		t.Errorf("%+v", got)
	}
}
