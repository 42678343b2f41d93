package access

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/auth"
)

// AuditEntry is one line of the audit log: an administrative act, or a refusal.
type AuditEntry struct {
	Time     time.Time `json:"time"`
	Who      string    `json:"who"`
	Method   string    `json:"method"` // how the node knows that: certificate, token or none
	Token    string    `json:"token,omitempty"`
	From     string    `json:"from"`
	Action   string    `json:"action"`
	Resource string    `json:"resource,omitempty"`
	Request  string    `json:"request,omitempty"` // details of an administrative act
	Outcome  string    `json:"outcome"`
	Error    string    `json:"error,omitempty"`
}

// The outcomes.
const (
	auditOK      = "ok"
	auditRefused = "refused"
	auditFailed  = "failed"
)

const (
	// auditQueue is how many entries may wait to be written.
	auditQueue = 4096
	// Refusals get refusalRate entries a second, after a burst. A client that is refused a million times must neither fill the disk nor
	// push administrative acts out of the queue.
	refusalRate  = 100
	refusalBurst = 1000
)

// Audit writes the audit log on a goroutine of its own. Its methods never block. A nil *audit writes nothing.
type Audit struct {
	path     string // of the file; empty: the entries go to log
	log      *zap.Logger
	entries  chan AuditEntry
	refusals *rate.Limiter
	Dropped  atomic.Uint64
	quit     chan struct{}
	writing  sync.WaitGroup
	failing  bool // the last write failed, and the log says so
}

// OpenAudit starts the audit log.
func (gd *Guard) OpenAudit() error {
	a := &Audit{path: gd.Config().AuditLog, log: gd.Log.Named("audit"), entries: make(chan AuditEntry, auditQueue),
		refusals: rate.NewLimiter(refusalRate, refusalBurst), quit: make(chan struct{})}
	if a.path != "" {
		if err := a.append(nil); err != nil {
			return fmt.Errorf("audit log: %w", err)
		}
	}
	gd.Audit = a
	a.writing.Go(a.run)
	return nil
}

// Close writes what is queued, and ends the log.
func (a *Audit) Close() {
	if a != nil {
		close(a.quit)
		a.writing.Wait()
	}
}

// Refused notes that a client was refused.
func (a *Audit) Refused(id *auth.Identity, action auth.Action, resource string, err error) {
	if a == nil {
		return
	}
	if !a.refusals.Allow() {
		a.Dropped.Add(1)
		return
	}
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok {
		resource = denied.Resource // the subject that is the reason
	}
	a.add(id, AuditEntry{Action: string(action), Resource: resource, Outcome: auditRefused, Error: err.Error()})
}

// Acted notes an administrative act with its outcome. request has its details, and no secrets.
func (a *Audit) Acted(id *auth.Identity, action, resource, request string, err error) {
	e := AuditEntry{Action: action, Resource: resource, Request: request, Outcome: auditOK}
	if err != nil {
		e.Outcome, e.Error = auditFailed, err.Error()
	}
	a.add(id, e)
}

func (a *Audit) add(id *auth.Identity, e AuditEntry) {
	if a == nil {
		return
	}
	e.Time, e.Who, e.Method, e.Token, e.From = time.Now().UTC(), id.String(), id.Method, id.Token, id.Remote.String()
	e.Resource, e.Error = shorten(e.Resource), shorten(e.Error)
	select {
	case a.entries <- e:
	default:
		a.Dropped.Add(1)
	}
}

// shorten cuts a text that a client has chosen, so that the size of the queue has a bound.
func shorten(s string) string {
	const most = 1 << 10
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "…"
}

// run writes entries until close is called.
func (a *Audit) run() {
	for {
		select {
		case e := <-a.entries:
			a.write(append([]AuditEntry{e}, a.queued()...))
		case <-a.quit:
			a.write(a.queued())
			return
		}
	}
}

// queued takes what is in the queue.
func (a *Audit) queued() (all []AuditEntry) {
	for {
		select {
		case e := <-a.entries:
			all = append(all, e)
		default:
			return all
		}
	}
}

func (a *Audit) write(entries []AuditEntry) {
	if a.path == "" {
		for i := range entries {
			e := &entries[i]
			a.log.Info(e.Outcome, zap.String("who", e.Who), zap.String("method", e.Method), zap.String("token", e.Token), zap.String("from", e.From),
				zap.String("action", e.Action), zap.String("resource", e.Resource), zap.String("request", e.Request), zap.String("error", e.Error))
		}
		return
	}
	var lines bytes.Buffer
	encode := json.NewEncoder(&lines)
	encode.SetEscapeHTML(false) // subjects have > in them
	for i := range entries {
		_ = encode.Encode(&entries[i]) // strings and a time always encode
	}
	err := a.append(lines.Bytes())
	if err != nil {
		a.Dropped.Add(uint64(len(entries)))
		if !a.failing {
			a.log.Error("the audit log cannot be written, so its entries are lost", zap.Error(err))
		}
	}
	a.failing = err != nil
}

// append opens the file for each write, so that an operator can move it away at any time.
func (a *Audit) append(lines []byte) error {
	f, err := os.OpenFile(a.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(lines)
	return errors.Join(err, f.Close())
}
