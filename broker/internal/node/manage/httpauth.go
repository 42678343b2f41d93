package manage

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// identify returns the client that asks for a page: the holder of the request's token, or of the connection's
// certificate.
func (mg *Manager) identify(c net.Conn, r *http.Request) (id auth.Identity, err error) {
	id = auth.Identity{Method: "none"}
	if from, ok := c.(interface{ Identity() auth.Identity }); ok {
		id = from.Identity()
	}
	if mg.Certs != nil {
		err = mg.guard.Bearer(r.Context(), &id, r.Header.Get("Authorization"))
	}
	return id, err
}

// signIn returns the page /sign-in (web.Config.SignIn).
func (mg *Manager) signIn() any { return map[string]any{"issuers": mg.guard.Issuers.SignIn()} }

// natsPage returns a monitoring page of nats-server, with what the client may know (web.Config.JetStream and NATS).
func (mg *Manager) natsPage(c net.Conn, r *http.Request) ([]byte, error) {
	id, err := mg.identify(c, r)
	if err != nil {
		return nil, err
	}
	return mg.nats.Monitor(r.Context(), id, r.URL)
}

// authorizePage decides who may see a page over HTTP, in a node with certificates (web.Config.Authorize).
func (mg *Manager) authorizePage(c net.Conn, r *http.Request, page string) (status int, why string) {
	if page == "/livez" || page == "/readyz" {
		return 0, "" // probes have no certificates
	}
	action := auth.DescribeNode
	if strings.HasPrefix(page, "/debug/") {
		action = auth.DescribeConfig // profiles show as much as the configuration
	}
	id, err := mg.identify(c, r)
	if err == nil {
		err = mg.guard.Authorize(new(access.Answers), &id, action, page)
	}
	if err == nil {
		return 0, ""
	}
	status = http.StatusServiceUnavailable
	if we, ok := errors.AsType[*wire.Error](err); ok && we.Code == wire.CodeAuth {
		status = http.StatusUnauthorized
	} else if errors.Is(err, auth.ErrDenied) {
		status = http.StatusForbidden
	}
	return status, mg.WireError(err).Message
}
