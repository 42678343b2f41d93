// Package web serves a node's HTTP/1: metrics, health, version, where to sign in, the monitoring pages of nats-server,
// and profiles if they are enabled.
//
// For these it serves only GET and HEAD, and never sends back what a client has sent. It passes all requests for
// /console to the console, and those for /v1 to the HTTP API.
package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/network/hostcheck"
)

// Config says what a Server serves. Gatherer and Logger are required.
type Config struct {
	Version  any                 // served as JSON at /version
	Gatherer prometheus.Gatherer // served at /metrics
	Live     []Check             // all must pass for /livez
	Ready    []Check             // all must pass for /readyz
	Pprof    bool                // serve /debug/pprof to clients on this machine
	Observe  func(path string, code int)
	// Authorize decides who may see a page: 0, or the status of the refusal and why. c is the connection of r. Default:
	// all clients see all pages, but profiles only those on this machine.
	Authorize func(c net.Conn, r *http.Request, page string) (status int, why string)
	// Hosts returns the names under which the pages are served, besides IP addresses and localhost. Default: any name,
	// which is safe only with TLS.
	Hosts func() []string
	// Metrics returns what /metrics shows to the client of a request that Authorize has allowed. Default: Gatherer.
	Metrics func(c net.Conn, r *http.Request) prometheus.Gatherer
	// JetStream returns the JSON of /jsz for the client of a request that Authorize has allowed. nil: there is no such
	// page.
	JetStream func(c net.Conn, r *http.Request) ([]byte, error)
	// NATS returns the JSON of /varz, /connz, /subsz and /routez, as JetStream does for /jsz. If it is set, /healthz
	// has the result of Ready as JSON.
	NATS func(c net.Conn, r *http.Request) ([]byte, error)
	// SignIn returns what /sign-in serves as JSON: to all clients, and on the client port too. nil: there is no such
	// page.
	SignIn func() any
	// Console gets all requests for /console and below, and decides by itself who may make them. nil: there is no
	// console.
	Console Console
	// API gets all requests for /v1 and below, and decides by itself who may make them. nil: there is no such API.
	API interface {
		Serve(c net.Conn, w http.ResponseWriter, r *http.Request)
		// Closed is called when a connection has ended, after its last request.
		Closed(c net.Conn)
	}
	Logger *zap.Logger
}

// Console serves the console.
type Console interface {
	// Serve answers a request. c is the connection of r.
	Serve(c net.Conn, w http.ResponseWriter, r *http.Request)
}

// ConsolePath is where the console is.
const ConsolePath = "/console"

// apiPath is where the HTTP API is.
const apiPath = "/v1"

// signInPath is where a client without credentials learns how to get them.
const signInPath = "/sign-in"

const (
	// maxScrapes is how many requests for /metrics are answered at a time.
	maxScrapes = 4
	// scrapeTimeout is how long one may take.
	scrapeTimeout = 10 * time.Second
	// writeTimeout is how long a client may take to read an answer.
	writeTimeout = 20 * time.Second
	// maxHeaderBytes has room for the largest JWT, and for the cookies that an OAuth proxy passes on.
	maxHeaderBytes = creds.MaxJWT + 16<<10
)

// Server serves HTTP/1. New makes one, Serve runs it, Stop ends it.
type Server struct {
	cfg   Config
	http  *http.Server
	paths map[string]page

	scraping chan struct{} // has an element for each request for /metrics that is under way
}

// page is what the server serves at one path.
type page struct {
	about string // for the index; pages without it are not listed
	serve http.HandlerFunc
}

// The sampling rates of the mutex and block profiles, if profiles are enabled: one in mutexSample waits for a lock, and
// one other wait for each blockSample of waiting. Neither has a measurable cost.
const (
	mutexSample = 100
	blockSample = 100 * time.Microsecond
)

// New makes a server, which Serve starts.
func New(cfg Config) *Server {
	if cfg.Observe == nil {
		cfg.Observe = func(string, int) {}
	}
	s := &Server{cfg: cfg, scraping: make(chan struct{}, maxScrapes)}
	metrics := http.TimeoutHandler(http.HandlerFunc(s.metrics), scrapeTimeout,
		"the node has not collected its metrics in time\n")
	live := newHealth(cfg.Live, cfg.Logger)
	ready := newHealth(cfg.Ready, cfg.Logger)
	s.paths = map[string]page{
		"/":        {serve: s.index},
		"/metrics": {about: "metrics, for Prometheus", serve: metrics.ServeHTTP},
		"/livez":   {about: "200 while the process does its work, 503 when it hangs; add ?verbose", serve: live.serve},
		"/readyz": {
			about: "200 while the node can serve, 503 when it cannot; add ?verbose, or ?replicas to wait for its replicas after a start",
			serve: ready.serve,
		},
		"/version": {about: "version, as JSON", serve: s.version},
	}
	if cfg.JetStream != nil {
		s.paths["/jsz"] = page{
			about: "streams and consumers of NATS clients, for KEDA and prometheus-nats-exporter",
			serve: natsPage(cfg.JetStream),
		}
	}
	if cfg.NATS != nil {
		s.paths["/varz"] = page{
			about: "totals of NATS clients, for prometheus-nats-exporter; it also reads /connz, /subsz, /routez and /healthz",
			serve: natsPage(cfg.NATS),
		}
		s.paths["/healthz"] = page{about: "", serve: ready.serveNATS}
		for _, path := range []string{"/connz", "/subsz", "/routez"} {
			s.paths[path] = page{about: "", serve: natsPage(cfg.NATS)}
		}
	}
	if cfg.SignIn != nil {
		s.paths[signInPath] = page{
			about: "the OIDC issuers at which people sign in, as JSON",
			serve: func(w http.ResponseWriter, _ *http.Request) { serveJSON(w, cfg.SignIn()) },
		}
	}
	if cfg.Console != nil {
		s.paths[ConsolePath] = page{
			about: "the console, for a browser",
			serve: func(w http.ResponseWriter, r *http.Request) { cfg.Console.Serve(connOf(r), w, r) },
		}
	}
	if cfg.API != nil {
		s.paths[apiPath] = page{
			about: "publish, read and keys; /v1/openapi.json describes them",
			serve: func(w http.ResponseWriter, r *http.Request) { cfg.API.Serve(connOf(r), w, r) },
		}
	}
	if cfg.Pprof {
		runtime.SetMutexProfileFraction(mutexSample)
		runtime.SetBlockProfileRate(int(blockSample))
		about := "profiles, for clients on this machine"
		guarded := loopbackOnly
		if cfg.Authorize != nil {
			about = "profiles, for administrators"
			guarded = func(serve http.HandlerFunc) http.HandlerFunc { return serve }
		}
		profiles := map[string]http.HandlerFunc{
			"cmdline": pprof.Cmdline,
			"profile": pprof.Profile,
			"symbol":  pprof.Symbol,
			"trace":   pprof.Trace,
		}
		for name, serve := range profiles {
			s.paths["/debug/pprof/"+name] = page{about: "", serve: guarded(serve)}
		}
		s.paths["/debug/pprof/"] = page{about: about, serve: guarded(pprof.Index)}
	}
	s.http = &http.Server{
		Handler: http.HandlerFunc(s.serve),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      writeTimeout, // pprof extends it for a profile that takes longer
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          zap.NewStdLog(cfg.Logger),
		ConnState: func(c net.Conn, state http.ConnState) {
			if c, ok := c.(interface{ SetIdle(bool) }); ok {
				c.SetIdle(state == http.StateIdle)
			}
			if state == http.StateClosed && cfg.API != nil {
				cfg.API.Closed(c)
			}
		},
	}
	return s
}

// Serve accepts connections from l until Stop.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Stop lets requests under way end, until ctx ends.
func (s *Server) Stop(ctx context.Context) error {
	if err := s.http.Shutdown(ctx); err != nil {
		return s.http.Close()
	}
	return nil
}

// metrics serves /metrics.
func (s *Server) metrics(w http.ResponseWriter, r *http.Request) {
	select {
	case s.scraping <- struct{}{}:
		defer func() { <-s.scraping }()
	default:
		refuse(w, http.StatusServiceUnavailable, fmt.Sprintf("%d other scrapes are under way: try again", maxScrapes))
		return
	}
	shown := s.cfg.Gatherer
	if s.cfg.Metrics != nil {
		shown = s.cfg.Metrics(connOf(r), r)
	}
	options := promhttp.HandlerOpts{
		ErrorLog:          zap.NewStdLog(s.cfg.Logger),
		ErrorHandling:     promhttp.HTTPErrorOnError,
		EnableOpenMetrics: true,
	}
	promhttp.HandlerFor(shown, options).ServeHTTP(w, r)
}

// statusError is an error of a page that knows its status.
type statusError interface {
	error
	HTTPStatus() int
}

// natsPage serves a page of nats-server. An error is plain text: its readers ignore the status, and would take any JSON
// for an answer.
func natsPage(get func(net.Conn, *http.Request) ([]byte, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		b, err := get(connOf(r), r)
		if err != nil {
			status := http.StatusServiceUnavailable
			if e, has := errors.AsType[statusError](err); has {
				status = e.HTTPStatus()
			}
			refuse(w, status, err.Error())
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(b)
	}
}

// serve finds the page for a path. It is not a ServeMux, as that would answer odd paths with redirects.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	path := r.URL.Path
	for _, tree := range []string{ConsolePath, apiPath} {
		if strings.HasPrefix(path, tree+"/") {
			path = tree
		}
	}
	p, found := s.paths[path]
	if profile, ok := strings.CutPrefix(path, "/debug/pprof/"); ok && !found && s.cfg.Pprof && profile != "" {
		path = "/debug/pprof/"
		p, found = s.paths[path]
	}
	if !found {
		path = "(other)"
	}
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	seen := &statusRecorder{ResponseWriter: w, code: http.StatusOK}
	defer func() { s.cfg.Observe(path, seen.code) }()
	forClients := path == apiPath || path == signInPath
	if c, ok := connOf(r).(interface{ AdminElsewhere() string }); ok && c.AdminElsewhere() != "" && !forClients {
		misdirected(seen, c.AdminElsewhere())
		return
	}
	if path == ConsolePath || path == apiPath {
		p.serve(seen, r)
		return
	}
	// A browser always names the host. The health checks of some load balancers, such as HAProxy, name none.
	if s.cfg.Hosts != nil && r.Host != "" && !hostcheck.Known(r.Host, s.cfg.Hosts()) {
		refuse(seen, http.StatusMisdirectedRequest, httprules.UnknownHost)
		return
	}
	if s.cfg.Authorize != nil && path != signInPath {
		if status, why := s.cfg.Authorize(connOf(r), r, path); status != 0 {
			refuse(seen, status, why)
			return
		}
	}
	switch {
	case !found:
		refuse(seen, http.StatusNotFound, "there is nothing here: / lists what there is")
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		h.Set("Allow", "GET, HEAD")
		refuse(seen, http.StatusMethodNotAllowed,
			"only GET and HEAD are served: records are published below /v1, and the node is administered over gRPC")
	default:
		p.serve(seen, r)
	}
}

type connKey struct{}

// connOf returns the connection on which a request came.
func connOf(r *http.Request) net.Conn {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	return c
}

// statusRecorder remembers the status of an answer.
type statusRecorder struct {
	http.ResponseWriter
	code int
}

func (w *statusRecorder) WriteHeader(code int) {
	w.code = code
	w.ResponseWriter.WriteHeader(code)
}

// Unwrap lets http.ResponseController set deadlines.
func (w *statusRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func refuse(w http.ResponseWriter, code int, why string) {
	setPlainText(w)
	w.WriteHeader(code)
	fmt.Fprintf(w, "%d %s: %s\n", code, strings.ToLower(http.StatusText(code)), why)
}

// misdirected answers a request on the port for clients, if the node serves its pages at another address.
func misdirected(w http.ResponseWriter, admin string) {
	w.Header().Set("Tidewire-Admin", admin) // the commands of tidewire read it
	w.Header().Set("Connection", "close")
	refuse(w, http.StatusMisdirectedRequest,
		fmt.Sprintf("this address serves only %s: all other pages are at %s", apiPath, admin))
}

func setPlainText(w http.ResponseWriter) { w.Header().Set("Content-Type", "text/plain; charset=utf-8") }

// loopbackOnly serves a page only to clients on this machine, because a profile reveals much, and takes time.
func loopbackOnly(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		peer, err := netip.ParseAddrPort(r.RemoteAddr)
		if err != nil || !peer.Addr().Unmap().IsLoopback() {
			refuse(w, http.StatusForbidden, "profiles are served only to clients on this machine: ask through ssh")
			return
		}
		serve(w, r)
	}
}

// index lists what there is.
func (s *Server) index(w http.ResponseWriter, _ *http.Request) {
	setPlainText(w)
	fmt.Fprintln(w, "A Tidewire node.")
	fmt.Fprintln(w)
	for _, path := range slices.Sorted(maps.Keys(s.paths)) {
		if about := s.paths[path].about; about != "" {
			fmt.Fprintf(w, "%-16s %s\n", path, about)
		}
	}
}

func (s *Server) version(w http.ResponseWriter, _ *http.Request) { serveJSON(w, s.cfg.Version) }

func serveJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}
