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
	"go.uber.org/zap/zapcore"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// AuditEntry is one line of the audit log: an administrative act, or a refusal.
type AuditEntry struct {
	Time     time.Time `json:"time"`
	Who      string    `json:"who"`
	Method   string    `json:"method"` // how the node knows that: certificate, token or none; autopilot for its actions
	Token    string    `json:"token,omitempty"`
	From     string    `json:"from"`
	Via      string    `json:"via,omitempty"` // see auth.Identity
	Action   string    `json:"action"`
	Resource string    `json:"resource,omitempty"`
	Request  string    `json:"request,omitempty"` // details of an administrative act
	Outcome  string    `json:"outcome"`
	Error    string    `json:"error,omitempty"`
	// Count is how many refusals the line stands for, if they were too many for a line each.
	Count int `json:"count,omitempty"`
}

// The values of AuditEntry.Outcome.
const (
	AuditOK      = "ok"
	AuditRefused = "refused"
	AuditFailed  = "failed"
)

const (
	// AuditQueue is how many entries may wait to be written.
	AuditQueue = 4096
	// Refusals get refusalRate lines a second, after a burst. A client that is refused a million times must neither
	// fill the disk nor push administrative acts out of the queue. The other refusals are counted, and the counts get a
	// line each floodEvery.
	refusalRate  = 100
	refusalBurst = 1000
	floodEvery   = time.Second
	// maxFloods is how many pairs of client and action have their own count of refusals. The others share one.
	maxFloods = 100
	// actQueueTimeout is how long an act waits for room in the queue.
	actQueueTimeout = 5 * time.Second
)

// Audit writes the audit log on a goroutine of its own. A nil *Audit writes nothing.
type Audit struct {
	path     string // of the file; empty: the entries go to log
	log      *zap.Logger
	entries  chan AuditEntry
	refusals *rate.Limiter
	Dropped  atomic.Uint64 // acts and refusals that have no line of their own

	mu     sync.Mutex         // guards floods
	floods map[AuditEntry]int // the counts of refusals that got no line, by client and action

	quit    chan struct{}
	writing sync.WaitGroup
	failing bool // the last write failed, and the log says so
}

// OpenAudit starts the audit log.
func (gd *Guard) OpenAudit() error {
	a := &Audit{
		path:     gd.Config().AuditLog,
		log:      gd.Log.Named("audit"),
		entries:  make(chan AuditEntry, AuditQueue),
		refusals: rate.NewLimiter(refusalRate, refusalBurst),
		quit:     make(chan struct{}),
	}
	if a.path != "" {
		if err := a.appendToFile(nil); err != nil {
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

// Refused notes that a client was refused. It does not block.
func (a *Audit) Refused(id *auth.Identity, action auth.Action, resource string, err error) {
	if a == nil {
		return
	}
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok {
		resource = denied.Resource // the subject that is the reason
	}
	// Refusals may fill only half of the queue. The other half stays free for administrative acts.
	if len(a.entries) < AuditQueue/2 && a.refusals.Allow() {
		e := AuditEntry{Action: string(action), Resource: resource, Outcome: AuditRefused, Error: err.Error()}
		select {
		case a.entries <- entryOf(id, e):
			return
		default:
		}
	}
	// There are too many refusals for a line each, so only count this one.
	a.Dropped.Add(1)
	a.mu.Lock()
	defer a.mu.Unlock()
	flood := AuditEntry{
		Who:     id.String(),
		Method:  id.Method,
		Token:   id.Token,
		From:    id.Remote.Addr().String(),
		Action:  string(action),
		Outcome: AuditRefused,
	}
	if a.floods[flood] == 0 && len(a.floods) >= maxFloods {
		flood = AuditEntry{Who: "others", Outcome: AuditRefused}
	}
	if a.floods == nil {
		a.floods = make(map[AuditEntry]int)
	}
	a.floods[flood]++
}

// Acted notes an administrative act with its outcome. request has its details, and no secrets. It waits if the log is
// slow.
func (a *Audit) Acted(id *auth.Identity, action, resource, request string, err error) {
	if a == nil {
		return
	}
	e := AuditEntry{Action: action, Resource: resource, Request: request, Outcome: AuditOK}
	if err != nil {
		e.Outcome = AuditFailed
		e.Error = err.Error()
	}
	select {
	case a.entries <- entryOf(id, e):
	case <-time.After(actQueueTimeout):
		a.Dropped.Add(1)
		a.log.Error("the audit log hangs, and lacks an act",
			zap.Stringer("who", id), zap.String("action", action), zap.String("resource", shorten(resource)))
	}
}

// entryOf adds the time and the client's identity to an entry, and shortens its texts.
func entryOf(id *auth.Identity, e AuditEntry) AuditEntry {
	e.Time = time.Now().UTC()
	e.Who = id.String()
	e.Method = id.Method
	e.Token = id.Token
	e.From = id.Remote.String()
	e.Via = id.Via
	if !id.Remote.IsValid() { // the node itself
		e.From = ""
	}
	e.Resource = shorten(e.Resource)
	e.Request = shorten(e.Request)
	e.Error = shorten(e.Error)
	return e
}

// shorten cuts a text that a client has chosen, so that the size of the queue has a bound. It also hides the tokens in
// it.
func shorten(s string) string {
	const maxBytes = 1 << 10
	// Keep twice the limit at first, so that a token across the limit is still complete and can be recognized.
	s = creds.HideTokens(s[:min(len(s), 2*maxBytes)])
	if len(s) <= maxBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxBytes], "") + "…"
}

// run writes entries until Close is called.
func (a *Audit) run() {
	tick := time.NewTicker(floodEvery)
	defer tick.Stop()
	for {
		select {
		case e := <-a.entries:
			a.write(append([]AuditEntry{e}, a.drainQueue()...))
		case <-tick.C:
			a.write(a.takeFloods())
		case <-a.quit:
			a.write(append(a.drainQueue(), a.takeFloods()...))
			return
		}
	}
}

// takeFloods returns an entry for each count of refusals without a line, and resets the counts.
func (a *Audit) takeFloods() (all []AuditEntry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for e, count := range a.floods {
		e.Time = time.Now().UTC()
		e.Count = count
		all = append(all, e)
	}
	clear(a.floods)
	return all
}

// drainQueue removes all entries from the queue, and returns them.
func (a *Audit) drainQueue() (all []AuditEntry) {
	for {
		select {
		case e := <-a.entries:
			all = append(all, e)
		default:
			return all
		}
	}
}

// write writes entries to the file. If there is none, or that fails, it writes them to the log.
func (a *Audit) write(entries []AuditEntry) {
	if a.path != "" && len(entries) > 0 {
		var lines bytes.Buffer
		encode := json.NewEncoder(&lines)
		encode.SetEscapeHTML(false) // subjects have > in them
		for i := range entries {
			_ = encode.Encode(&entries[i]) // strings and a time always encode
		}
		err := a.appendToFile(lines.Bytes())
		if err != nil && !a.failing {
			a.log.Error("the file of the audit log cannot be written, so its lines go to this log", zap.Error(err))
		}
		a.failing = err != nil
		if !a.failing {
			return
		}
		a.Dropped.Add(uint64(len(entries)))
	}
	for i := range entries {
		e := &entries[i]
		fields := []zap.Field{
			zap.String("who", e.Who),
			zap.String("method", e.Method),
			zap.String("token", e.Token),
			zap.String("from", e.From),
			zap.String("action", e.Action),
			zap.String("resource", e.Resource),
			zap.String("request", e.Request),
			zap.String("error", e.Error),
		}
		if e.Via != "" {
			fields = append(fields, zap.String("via", e.Via))
		}
		if e.Count > 0 {
			fields = append(fields, zap.Int("count", e.Count))
		}
		// Write directly to the core, so that neither the level nor sampling drops the line.
		entry := zapcore.Entry{
			Level:      zapcore.InfoLevel,
			Time:       e.Time.Local(),
			LoggerName: a.log.Name(),
			Message:    e.Outcome,
		}
		if a.log.Core().Write(entry, fields) != nil {
			a.Dropped.Add(1)
		}
	}
}

// appendToFile appends lines to the audit file. It opens the file for each write, so that an operator can rotate it at
// any time.
func (a *Audit) appendToFile(lines []byte) error {
	f, err := os.OpenFile(a.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(lines)
	return errors.Join(err, f.Close())
}
