package engine

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/raft"
)

// answerClients answers another node's query with the clients that are connected to this node.
func (en *Engine) answerClients(_ context.Context, q roster.Query) (roster.Answer, error) {
	return en.Clients.Answer(en.Identity.Node, &q, time.Now()), nil
}

// AskClients returns the connected clients that match a query, from all nodes that the query concerns.
func (en *Engine) AskClients(ctx context.Context, q *roster.Query) (roster.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	servers := slices.DeleteFunc(en.peers.Everyone(en.Catalog.State()), func(s raft.ServerID) bool {
		return !q.Concerns(en.NodeOf(s))
	})
	return joinClients(peer.AskAll[roster.Answer](ctx, en.peers, servers, peer.AskClients, q), q.Limit), nil
}

// joinClients merges the answers of the nodes, and keeps the first limit clients in the order of their IDs.
func joinClients(responses iter.Seq[peer.Response[roster.Answer]], limit int) (all roster.Answer) {
	for r := range responses {
		if r.Err != nil {
			all.Silent = append(all.Silent, r.Node)
			continue
		}
		all.Clients = append(all.Clients, r.Reply.Clients...)
		all.Count += r.Reply.Count
	}
	slices.SortFunc(all.Clients, func(a, b roster.Info) int { return strings.Compare(a.ID, b.ID) })
	all.Clients = all.Clients[:min(len(all.Clients), limit)]
	return all
}
