package peer

import (
	"context"

	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// KeysOfOthers returns the public keys that the other nodes have fetched from the OIDC issuer with the given prefix. It
// leaves out nodes that do not answer.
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

// answerIssuerKeys answers askIssuerKeys with the keys that this node has.
func (ps *Peers) answerIssuerKeys(_ context.Context, prefix string) (*issuers.Known, error) {
	return ps.guard.Issuers.Known(prefix), nil
}
