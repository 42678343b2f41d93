// Package httpapi is the HTTP door of a node (docs/guides/http.md). openapi.json describes its routes, and each route has a file.
//
// The door only parses and encodes. Each request becomes calls of LogService, through admin.Server.HTTPConn. So identities, rights,
// quotas, limits and the reasons of errors are those of gRPC. Before that, browsers.go refuses the requests that other sites cause.
package httpapi

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/proto/wire"
)

// Door serves the requests below /v1. Its methods are safe for concurrent use.
type Door struct {
	env      *env.Env
	api      *admin.Server
	services sync.Map // a service for each net.Conn that has made a request
}

// service is LogService, for the client of one connection. admin.Server.HTTPConn explains the methods.
type service interface {
	Call(ctx context.Context, method string, request proto.Message) (any, error)
	Stream(ctx context.Context, method string, allowed func(context.Context) error, receive func() (proto.Message, error), send func(proto.Message) error) error
	Status(error) error
	Close()
}

// New returns the door of a node.
func New(nodeEnv *env.Env, api *admin.Server) *Door { return &Door{env: nodeEnv, api: api} }

// route is one method on one path.
type route struct {
	method, path string // the last {name} of a path takes the rest, with its slashes
	parameters   string // that the query may have, with blanks between them
	serve        func(*exchange) error
}

var routes = []route{
	{"POST", "/v1/publish/{subject}", "key id ttl delay header", publish},
	{"POST", "/v1/publish", "subject key id ttl delay header", publishLines},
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
func (d *Door) Serve(c net.Conn, w http.ResponseWriter, r *http.Request) {
	s, known := d.services.Load(c)
	if !known {
		s = d.api.HTTPConn(c)
		d.services.Store(c, s)
	}
	x := &exchange{env: d.env, api: d.api, conn: c, log: s.(service), w: w, r: r, held: d.env.Memory.Transit.Open()}
	defer x.held.Close()
	if err := x.serve(); err != nil {
		x.fail(x.failureOf(err))
	}
}

// Closed forgets a connection that has ended.
func (d *Door) Closed(c net.Conn) {
	if s, known := d.services.LoadAndDelete(c); known {
		s.(service).Close()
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
		return refusal(http.StatusNotFound, wire.CodeUnsupported, "there is no such route: /v1/openapi.json lists the routes")
	}
	allowed := strings.Join(methods, ", ")
	x.w.Header().Set("Allow", allowed)
	if x.r.Method == http.MethodOptions {
		x.preflight(allowed)
		return nil
	}
	return refusal(http.StatusMethodNotAllowed, wire.CodeUnsupported, "this route takes only "+allowed)
}

func (x *exchange) run(r *route, values []string) (err error) {
	names := slices.Clone(values)
	if strings.HasSuffix(r.path, "{key}") { // a key may have any bytes
		names = names[:len(names)-1]
	}
	if !utf8.ValidString(strings.Join(names, "/")) {
		return &wire.Error{Code: wire.CodeBadName, Message: fmt.Sprintf("the name %+q is not UTF-8", strings.Join(names, "/"))}
	}
	x.path = values
	if x.query, err = parseQuery(x.r.URL.RawQuery, strings.Fields(r.parameters)); err != nil {
		return err
	}
	header := metadata.MD{"authorization": x.r.Header.Values("Authorization"), "user-agent": x.r.Header.Values("User-Agent")}
	if x.query.Has("access_token") {
		if len(header["authorization"]) > 0 {
			return malformed("the request has access_token and the header Authorization: give only one")
		}
		header.Set("authorization", "Bearer "+x.query.Get("access_token"))
	}
	x.ctx = metadata.NewIncomingContext(x.r.Context(), header)
	return r.serve(x)
}
