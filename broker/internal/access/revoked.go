package access

import (
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// checkRevoked returns an error if the certificate that a client or node has shown is revoked. All front ends and the
// connections between nodes use it.
func checkRevoked(a *catalog.Access, id *auth.Identity) error {
	r := a.Revocation(id.Key)
	if r == nil {
		return nil
	}
	if id.Node { // for other nodes, CodeAuth means that the secrets differ
		return &wire.Error{
			Code:  wire.CodeDenied,
			Value: env.DeniedRevoked,
			Message: fmt.Sprintf("the certificate of the node %s was revoked on %s UTC: it needs one with a new key, "+
				"from `tidewire cert node`, or from a token after its old certificates are deleted", id.Name, time.UnixMilli(r.Time).UTC().Format(time.DateTime)),
		}
	}
	return &wire.Error{
		Code: wire.CodeAuth,
		Message: fmt.Sprintf(
			"the certificate of %s was revoked on %s UTC: it needs one with a new key, from `tidewire cert client`",
			id.Name, time.UnixMilli(r.Time).UTC().Format(time.DateTime)),
	}
}

// Revoked returns an error if the catalog has revoked the certificate of a client or node. It does not wait for Rules,
// because nodes connect to each other before that.
func (gd *Guard) Revoked(id *auth.Identity) error {
	if id.Key == "" {
		return nil
	}
	select {
	case <-gd.CatalogOpen:
		return checkRevoked(gd.Catalog.State().CurrentAccess(), id)
	default:
		return nil
	}
}

// Known returns an error if the node does not know who the client is, if the client is another node, or if its
// certificate is revoked.
func (gd *Guard) Known(id *auth.Identity) error {
	if err := Identified(id); err != nil {
		return err
	}
	if id.Method == "certificate" && gd.Issuers.Owns(id.Name) { // otherwise the issuer could name this client
		return &wire.Error{
			Code: wire.CodeAuth,
			Message: fmt.Sprintf(
				"the name %s in the certificate begins with the prefix of an issuer in auth.issuers: give the issuer another prefix", id.Name),
		}
	}
	return gd.Revoked(id)
}

// watchedConns has the connections to close when their certificate is revoked. They are the ones that no front end
// checks regularly: HTTP, gRPC, and those between nodes.
type watchedConns struct {
	mu  sync.Mutex                // guards end
	end map[*auth.Identity]func() // ends the connection with that identity
}

// OnRevoked calls end on a goroutine of its own when the certificate of id gets revoked. The caller checks Revoked
// afterwards, for a revocation that came before. It calls stop when the connection has ended.
func (gd *Guard) OnRevoked(id auth.Identity, end func()) (stop func()) {
	if id.Key == "" {
		return func() {}
	}
	w := &gd.watched
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end == nil {
		w.end = make(map[*auth.Identity]func())
	}
	w.end[&id] = end
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.end, &id)
	}
}

// endRevoked ends the watched connections whose certificates are revoked. It does not block.
func (gd *Guard) endRevoked() {
	w := &gd.watched
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, end := range w.end {
		if gd.Revoked(id) != nil {
			delete(w.end, id)
			go end() // closing a connection with TLS can wait for a moment
		}
	}
}
