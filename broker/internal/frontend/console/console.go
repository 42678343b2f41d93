// Package console serves the console of a node: a page for a browser at /console, and the calls that this page makes (docs/guides/console.md).
//
//	GET  /console            the page; its other files are below /console/ (files.go)
//	POST /console/api/NAME   a call, with JSON as request and answer (calls.go); a value to publish follows the JSON (publish.go)
//
// Everybody may get the files, which are the same in every node. Each call goes through admin.Server.Intercept, so the node identifies,
// authorizes and audits it like a call over gRPC. Before that, guard.go refuses the requests that other sites make a browser send.
//
// The page itself gets the tokens of an OIDC issuer, as a public client (ui/src/credentials.js). The node keeps no sessions.
//
// The calls belong to the page and change with it. Programs use gRPC.
//
// The sources of the page are in ui. `make console` builds dist from them, which is committed, so that Go alone builds the binary.
package console

import (
	"context"
	"net"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/frontend/web"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/network/hostcheck"
	"github.com/tidewire/tidewire/proto/wire"
)

// Node is what the console needs of its node. Its methods are safe for concurrent use.
type Node interface {
	// Settings returns the settings that apply at present.
	Settings() Settings
	// Pulses returns the pulse of each node that answers, ordered by node. It leaves out the counts of streams that the caller may not see.
	Pulses(ctx context.Context, id *auth.Identity) []Pulse
	// Refused notes a refusal in the audit log.
	Refused(id *auth.Identity, action auth.Action, err error)
	// Transit returns an empty account of the sender of a request.
	Transit(c net.Conn, authorization []string) *memory.Account
	// Readable returns filters for the parts of a stream that a client may read, within filter unless that is empty. It
	// returns nil if the client may read all of that, or no part.
	Readable(id *auth.Identity, stream, filter string) []string
	// Others returns where the other nodes serve the console to the caller in ctx, ordered by node.
	Others(ctx context.Context) []wire.NodeInfo

	// These return one element for each HistoryStep, the newest first. They do not authorize.

	// PastPulses returns the pulses of the nodes that remember each step, without streams and forecasts.
	PastPulses(ctx context.Context) [][]Pulse
	// PastSums returns the sum of a series over all nodes.
	PastSums(ctx context.Context, of Series) []Sum
}

// Settings say how the node serves the console.
type Settings struct {
	Off      bool
	Writable bool     // the console may change something
	TLS      bool     // the node has certificates
	Hosts    []string // names under which a node without certificates serves it, in addition to IP addresses and localhost
	Server   string   // address of the node for clients, for the command lines that the console shows
	Cluster  string   // name of the cluster, for people

	// TokenEndpoints are the URLs at which the page may ask OIDC issuers for tokens.
	TokenEndpoints []string
}

// Console implements web.Console.
type Console struct {
	node    Node
	admin   *admin.Server
	log     *logapi.Service
	records *records.Service
	calls   map[string]call
}

// New makes a console.
func New(node Node, api *admin.Server, log *logapi.Service, rs *records.Service) *Console {
	c := &Console{node: node, admin: api, log: log, records: rs}
	c.calls = c.allCalls()
	return c
}

// Serve implements web.Console.
func (c *Console) Serve(conn net.Conn, w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	settings := c.node.Settings()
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
