package manage

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/proto/wire"
)

// authorizePage decides who may see a page over HTTP, in a node with certificates (web.Config.Authorize).
func (mg *Manager) authorizePage(c net.Conn, r *http.Request, page string) (status int, why string) {
	if page == "/livez" || page == "/readyz" {
		return 0, "" // probes have no certificates
	}
	id := auth.Identity{Method: "none"}
	if from, ok := c.(interface{ Identity() auth.Identity }); ok {
		id = from.Identity()
	}
	action := auth.DescribeNode
	if strings.HasPrefix(page, "/debug/") {
		action = auth.DescribeConfig // profiles show as much as the configuration
	}
	err := mg.guard.Bearer(r.Context(), &id, r.Header.Get("Authorization"))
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
