package web

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime/debug"
	"sync"
	"time"

	"go.uber.org/zap"
)

// Check is a named health check. Func returns nil if it passes, and otherwise an error that helps an operator. It may
// take up to checkTimeout.
type Check struct {
	Name string
	Func func() error
	Note func() string // what an operator should know although the condition holds, in one line; nil: nothing
	With string        // the check runs only for requests with this parameter; "": for all
}

// checkTimeout is how long a check may take before it counts as failed.
const checkTimeout = 2 * time.Second

// health serves the results of a list of checks.
type health struct{ checks []*sharedCheck }

func newHealth(checks []Check, log *zap.Logger) *health {
	h := &health{}
	for _, c := range checks {
		h.checks = append(h.checks, &sharedCheck{Check: c, log: log})
	}
	return h
}

// sharedCheck runs a check on at most one goroutine. Requests that arrive during a run share its result.
type sharedCheck struct {
	Check
	log *zap.Logger
	mu  sync.Mutex // guards run
	run *run       // under way; nil: none
}

// run is one run of a check.
type run struct {
	began time.Time
	done  chan struct{} // closed when err and note are set
	err   error
	note  string
}

// start starts a run of the check, or returns the one in progress.
func (g *sharedCheck) start() *run {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.run != nil {
		return g.run
	}
	r := &run{began: time.Now(), done: make(chan struct{})}
	g.run = r
	go func() {
		r.note, r.err = g.runRecovering()
		g.mu.Lock()
		g.run = nil
		g.mu.Unlock()
		close(r.done)
	}()
	return r
}

// runRecovering runs the check. If the check panics, it has failed, and the log says more.
func (g *sharedCheck) runRecovering() (note string, err error) {
	defer func() {
		if r := recover(); r != nil {
			g.log.Error("panic in a health check", zap.String("check", g.Name), zap.Any("panic", r),
				zap.ByteString("stack", debug.Stack()))
			err = errPanic
		}
	}()
	err = g.Func()
	if err == nil && g.Note != nil {
		note = g.Note()
	}
	return note, err
}

// errPanic is all that HTTP clients learn about a panic.
var errPanic = errors.New("the check panicked; the node's log says more")

// wait waits for the result until the deadline.
func (r *run) wait(deadline <-chan struct{}) (note string, err error) {
	select {
	case <-r.done:
		return r.note, r.err
	default:
	}
	select {
	case <-r.done:
		return r.note, r.err
	case <-deadline:
		return "", fmt.Errorf("no answer for %s", time.Since(r.began).Round(time.Millisecond))
	}
}

// outcome is the result of a check.
type outcome struct {
	name string
	note string
	err  error
}

// runAll runs the checks that the query asks for concurrently, and returns the results in their order. ok says that all
// have passed.
func (h *health) runAll(asked url.Values) (out []outcome, ok bool) {
	late := make(chan struct{})
	timer := time.AfterFunc(checkTimeout, func() { close(late) })
	defer timer.Stop()
	var runs []*run
	var names []string
	for _, c := range h.checks {
		if c.With == "" || asked.Has(c.With) {
			runs = append(runs, c.start())
			names = append(names, c.Name)
		}
	}
	ok = true
	for i, r := range runs {
		note, err := r.wait(late)
		ok = ok && err == nil
		out = append(out, outcome{name: names[i], note: note, err: err})
	}
	return out, ok
}

// serve answers 200 with "ok", or 503 with what fails; ?verbose names every check.
func (h *health) serve(w http.ResponseWriter, r *http.Request) {
	asked := r.URL.Query()
	outcomes, ok := h.runAll(asked)
	verbose := asked.Has("verbose")
	var body bytes.Buffer
	for _, o := range outcomes {
		switch {
		case o.err != nil:
			fmt.Fprintf(&body, "[-] %s: %v\n", o.name, o.err)
		case verbose && o.note != "":
			fmt.Fprintf(&body, "[+] %s: %s\n", o.name, o.note)
		case verbose:
			fmt.Fprintf(&body, "[+] %s\n", o.name)
		}
	}
	setPlainText(w)
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
		body.WriteString("not ok\n")
	} else {
		body.WriteString("ok\n")
	}
	_, _ = body.WriteTo(w)
}

// serveNATS answers as /healthz of nats-server does.
func (h *health) serveNATS(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if _, ok := h.runAll(nil); ok {
		_, _ = io.WriteString(w, `{"status":"ok"}`)
		return
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = io.WriteString(w, `{"status":"unavailable","error":"the node is not ready: /readyz says why"}`)
}
