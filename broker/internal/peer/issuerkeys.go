package peer

import (
	"context"

	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// KeysOfOthers returns what the other nodes have learned from an issuer. Those that do not answer are left out.
func (ps *Peers) KeysOfOthers(ctx context.Context, prefix string) (all []*issuers.Known) {
	ctx, cancel := context.WithTimeout(ctx, StatusTime)
	defer cancel()
	for a := range AskAll[*issuers.Known](ctx, ps, ps.LinkedServers(), askIssuerKeys, prefix) {
		if a.Err == nil && a.Reply != nil {
			all = append(all, a.Reply)
		}
	}
	return all
}

func (ps *Peers) keysHere(_ context.Context, prefix string) (*issuers.Known, error) {
	return ps.guard.Issuers.Known(prefix), nil
}
