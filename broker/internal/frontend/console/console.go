// Package console serves the console of a node: a page for a browser at /console, and the calls that this page makes
// (docs/guides/console.md).
//
//	GET  /console            the page; its other files are below /console/ (files.go)
//	POST /console/api/NAME   a call, with JSON as request and answer (calls.go); a value to publish follows the JSON (publish.go)
//
// Everybody may get the files, which are the same in every node. Each call goes through admin.Server.Intercept, so the
// node identifies, authorizes and audits it like a call over gRPC. Before that, guard.go refuses the requests that
// other sites make a browser send.
//
// The page itself gets the tokens of an OIDC issuer, as a public client (ui/src/credentials.js). The node keeps no
// sessions.
//
// The calls belong to the page and change with it. Programs use gRPC.
//
// The sources of the page are in ui. `make console` builds dist from them, which is committed, so that Go alone builds
// the binary.
package console

import (
	"context"
	"net"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/frontend/web"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/network/hostcheck"
)

// Meter collects the measurements of all nodes. Its methods are safe for concurrent use.
type Meter interface {
	// Pulses returns the pulse of each node that answers, ordered by node. It leaves out the counts of streams that the
	// caller may not see.
	Pulses(ctx context.Context, id *auth.Identity) []Pulse

	// These return one element for each HistoryStep, the newest first. They do not authorize.

	// PastPulses returns the pulses of the nodes that remember each step, without streams and forecasts.
	PastPulses(ctx context.Context) [][]Pulse
	// PastSums returns the sum of a series over all nodes.
	PastSums(ctx context.Context, of Series) []Sum
}

// Console implements web.Console.
type Console struct {
	env     *env.Env
	guard   *access.Guard
	gate    *calls.Gate
	meter   Meter
	admin   *admin.Server
	log     *logapi.Service
	records *records.Service
	calls   map[string]call
}

// New makes a console.
func New(nodeEnv *env.Env, guard *access.Guard, gate *calls.Gate, api *admin.Server, log *logapi.Service,
	rs *records.Service,
	meter Meter) *Console {
	c := &Console{env: nodeEnv, guard: guard, gate: gate, meter: meter, admin: api, log: log, records: rs}
	c.calls = c.allCalls()
	return c
}

// Serve implements web.Console.
func (c *Console) Serve(conn net.Conn, w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	settings := c.settings()
	h.Set("Content-Security-Policy", policy(settings.TokenEndpoints))
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	path := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, web.ConsolePath), "/")
	name, isCall := strings.CutPrefix(path, "api/")
	switch {
	case settings.Off:
		http.Error(w, "the console is off: the setting console.mode turns it on", http.StatusNotFound)
	case !settings.TLS && !hostcheck.Known(r.Host, settings.Hosts):
		http.Error(w, httprules.UnknownHost, http.StatusMisdirectedRequest)
	case isCall:
		c.serveCall(conn, w, r, name)
	default:
		serveFile(w, r, path)
	}
}
