package admin

import (
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// hideFacts takes from the nodes what the viewer may not see. seen has the ids of its streams.
func (l *look) hideFacts(v viewer, catalog *cluster.State, seen map[uint64]bool) {
	own := func(user string) bool { return v.clients || v.user != "" && v.user == user }
	for _, n := range l.Nodes {
		if !v.clients {
			n.Publishers, n.Load.Held, n.Load.Busiest = nil, 0, diagnose.BusyClient{}
		}
		n.Credentials = slices.DeleteFunc(n.Credentials, func(c diagnose.Credential) bool { return !own(c.User) })
		n.KafkaGroups = slices.DeleteFunc(n.KafkaGroups, func(g diagnose.KafkaGroup) bool {
			return slices.ContainsFunc(g.Streams, func(id uint64) bool { return !seen[id] })
		})
		n.Reached = slices.DeleteFunc(n.Reached, func(r diagnose.Reached) bool {
			return !v.clients && !slices.Contains(auth.Holders(catalog.CurrentAccess().Rules, r.Who), v.user)
		})
		n.Failures = slices.DeleteFunc(n.Failures, func(f diagnose.Failure) bool {
			switch {
			case f.Kind == diagnose.Refused, f.Kind == diagnose.ShortLived, f.Kind == diagnose.ReaderLags:
				return !own(f.User) || f.Topic != "" && catalog.Stream(f.Topic) != nil
			case f.Kind == diagnose.ClientLost, f.Kind == diagnose.ClientSlow, f.Kind == diagnose.ClientReset:
				return !v.clients
			case f.Kind == diagnose.Background: // its stream may be purged
				return !v.clients && !seen[f.Stream]
			case f.Stream != 0:
				return !seen[f.Stream]
			}
			return f.Consumer != "" && !v.clients
		})
		for i := range n.Failures {
			f := &n.Failures[i]
			// The reason for a Kafka refusal is written for operators, and may name other users.
			if f.Filters != nil && !v.reads(f.Filters) || f.Code != "" && f.Code != diagnose.OffsetOutOfRange && f.Topic == "" && !v.clients {
				f.Words = ""
			}
		}
	}
}
