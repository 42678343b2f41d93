// Package httpapi is the HTTP front end of a node (docs/guides/http.md). openapi.json describes its routes, and each
// route has a file.
//
// It only parses and encodes. Package calls admits each request, and package records serves it, as they do for gRPC.
// Before that, browsers.go refuses the requests that other sites cause.
package httpapi

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/proto/wire"
)

// Server serves the requests below /v1. Its methods are safe for concurrent use.
type Server struct {
	env     *env.Env
	gate    *calls.Gate
	records *records.Service
	conns   sync.Map // a *calls.Conn for each net.Conn that has made a request
}

// New returns the HTTP front end of a node.
func New(nodeEnv *env.Env, gate *calls.Gate, rs *records.Service) *Server {
	return &Server{env: nodeEnv, gate: gate, records: rs}
}

// route is one method on one path.
type route struct {
	method, path string // the last {name} of a path takes the rest, with its slashes
	parameters   string // the names that the query may have, separated by spaces
	serve        func(*exchange) error
}

var routes = []route{
	{"POST", "/v1/publish/{subject}", "key id ttl delay header", publish},
	{"POST", "/v1/publish", "subject key id ttl delay header events", publishLines},
	{"GET", "/v1/records/{stream}/{partition}", "from to limit wait linearizable stream_id", readRange},
	{"GET", "/v1/events/{filter}", "from last_event_id keepalive access_token", follow},
	{"GET", "/v1/kv/{store}/{key}", "", getKey},
	{"HEAD", "/v1/kv/{store}/{key}", "", getKey},
	{"PUT", "/v1/kv/{store}/{key}", "ttl", putKey},
	{"DELETE", "/v1/kv/{store}/{key}", "", deleteKey},
	{"GET", "/v1/openapi.json", "", describe},
}

// match returns the values of the names in the route's path. A ServeMux would redirect keys such as a//b and a/../b.
func (r *route) match(path string) (values []string, ok bool) {
	fixed, _, _ := strings.Cut(r.path, "{")
	names := strings.Count(r.path, "{")
	rest, ok := strings.CutPrefix(path, fixed)
	values = strings.SplitN(rest, "/", names)
	return values, ok && len(values) == names && (names > 0 || rest == "")
}

// Serve answers a request. c is the connection of r.
func (s *Server) Serve(c net.Conn, w http.ResponseWriter, r *http.Request) {
	from, known := s.conns.Load(c)
	if !known {
		from = &calls.Conn{Conn: c, Protocol: roster.HTTP}
		s.conns.Store(c, from)
	}
	x := &exchange{
		Server: s,
		conn:   c,
		from:   calls.Call{Conn: from.(*calls.Conn)},
		w:      w,
		r:      r,
		held:   s.env.Memory.Transit.Open(),
	}
	defer x.held.Close()
	x.from.Transit = x.held
	if err := x.serve(); err != nil {
		x.fail(x.failureOf(err))
	}
}

// Closed forgets a connection that has ended.
func (s *Server) Closed(c net.Conn) {
	if from, known := s.conns.LoadAndDelete(c); known {
		from.(*calls.Conn).Ended()
	}
}

// serve finds the route of the request, and runs it.
func (x *exchange) serve() error {
	if err := x.admit(); err != nil {
		return err
	}
	var methods []string
	for i := range routes {
		r := &routes[i]
		if values, ok := r.match(x.r.URL.Path); ok && r.method == x.r.Method {
			return x.run(r, values)
		} else if ok {
			methods = append(methods, r.method)
		}
	}
	if len(methods) == 0 {
		return refusal(http.StatusNotFound, wire.CodeUnsupported,
			"there is no such route: /v1/openapi.json lists the routes")
	}
	allowed := strings.Join(methods, ", ")
	x.w.Header().Set("Allow", allowed)
	if x.r.Method == http.MethodOptions {
		x.preflight(allowed)
		return nil
	}
	return refusal(http.StatusMethodNotAllowed, wire.CodeUnsupported, "this route takes only "+allowed)
}

// run checks the path's values and the query, notes the sender's credentials, and serves the route.
func (x *exchange) run(r *route, values []string) (err error) {
	names := slices.Clone(values)
	if strings.HasSuffix(r.path, "{key}") { // a key may have any bytes
		names = names[:len(names)-1]
	}
	if !utf8.ValidString(strings.Join(names, "/")) {
		return &wire.Error{
			Code:    wire.CodeBadName,
			Message: fmt.Sprintf("the name %+q is not UTF-8", strings.Join(names, "/")),
		}
	}
	x.path = values
	x.query, err = parseQuery(x.r.URL.RawQuery, strings.Fields(r.parameters))
	if err != nil {
		return err
	}
	x.from.Authorization = x.r.Header.Values("Authorization")
	x.from.Agent = x.r.Header.Values("User-Agent")
	if x.query.Has("access_token") {
		if len(x.from.Authorization) > 0 {
			return malformed("the request has access_token and the header Authorization: give only one")
		}
		x.from.Authorization = []string{"Bearer " + x.query.Get("access_token")}
	}
	name, _ := x.gate.ProvenName(&x.from)
	x.held.For(name)
	return r.serve(x)
}
