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

// answerClients answers AskClients.
func (en *Engine) answerClients(_ context.Context, q roster.Query) (roster.Answer, error) {
	return en.Clients.Answer(en.Identity.Node, &q, time.Now()), nil
}

// AskClients asks the nodes that a query concerns, and joins their answers.
func (en *Engine) AskClients(ctx context.Context, q *roster.Query) (roster.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	servers := slices.DeleteFunc(en.peers.Everyone(en.Catalog.State()), func(s raft.ServerID) bool { return !q.Concerns(en.NodeOf(s)) })
	return joinClients(peer.AskAll[roster.Answer](ctx, en.peers, servers, peer.AskClients, q), q.Limit), nil
}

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
