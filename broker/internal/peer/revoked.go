package peer

import (
	"context"
	"net"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// The actions of nodes in the audit log.
const (
	actionJoin = "JoinNode"
	actionCert = "IssueCertificate"
)

// identityOf returns the identity of the other end of a connection that this node has accepted.
func identityOf(c net.Conn) *auth.Identity {
	id := access.Anonymous(c.RemoteAddr())
	if known, ok := c.(interface{ Identity() auth.Identity }); ok {
		id = known.Identity()
	}
	return &id
}

// refuseRevoked returns an error, and audits it, if a node that connects has a revoked certificate. It lets a node pass
// that has left the cluster, because CheckClaim then tells that node that it was removed.
func (ps *Peers) refuseRevoked(who *auth.Identity, theirs *Claim) error {
	err := ps.guard.Revoked(who)
	if err == nil || hasLeft(ps.Catalog.State(), theirs.server()) {
		return nil
	}
	ps.guard.Audit.Refused(who, auth.Peer, "", err)
	return err
}

// confirmValid returns an error if the certificate of who is revoked, even if that happened on another node a moment
// ago.
func (ps *Peers) confirmValid(ctx context.Context, who *auth.Identity) error {
	if who.Key == "" {
		return nil
	}
	if err := ps.Catalog.Confirm(ctx); err != nil {
		return err
	}
	return ps.guard.Revoked(who)
}

// ownKey returns the id of the key in this node's certificate; "" if it has none.
func (ps *Peers) ownKey() string {
	if ps.Certs == nil {
		return ""
	}
	return creds.KeyID(ps.Certs.Leaf())
}

// AnnounceKey tells the cluster the key of this node's certificate, if the catalog has another one. The removal of the
// node revokes that key.
func (ps *Peers) AnnounceKey() {
	if !ps.Clustered || !ps.CaughtUp.Load() {
		return // AwaitCatalog announces it
	}
	state := ps.Catalog.State()
	if me := state.Nodes[ps.Identity.Node]; me == nil || me.Key == ps.ownKey() {
		return
	}
	ctx, cancel := context.WithTimeout(ps.Ctx, env.RequestTimeout)
	defer cancel()
	if err := ps.Catalog.Announce(ctx, ps.Member()); err != nil && ps.Ctx.Err() == nil {
		ps.Log.Info("the cluster does not know this node's new certificate yet; the node tries again", zap.Error(err))
	}
}
