package manage

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/raft"
)

// answerClients answers AskClients.
func (mg *Manager) answerClients(_ context.Context, q roster.Query) (roster.Answer, error) {
	return mg.Clients.Answer(mg.Identity.Node, &q, time.Now()), nil
}

// SeesClients reports whether a caller may list the clients. It leaves no line in the audit log.
func (a *adminNode) SeesClients(id *auth.Identity) bool {
	return a.manager.guard.Decide(new(access.Answers), id, auth.DescribeClients, "", nil) == nil
}

// AskClients asks the nodes that a query concerns, and joins their answers. It serves ClientService.
func (a *adminNode) AskClients(ctx context.Context, q *roster.Query) (roster.Answer, error) {
	mg := a.manager
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	servers := slices.DeleteFunc(mg.peers.Everyone(mg.Catalog.State()), func(s raft.ServerID) bool { return !q.Concerns(mg.NodeOf(s)) })
	return joinClients(peer.AskAll[roster.Answer](ctx, mg.peers, servers, peer.AskClients, q), q.Limit), nil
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
