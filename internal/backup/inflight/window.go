// Package inflight keeps several calls of RestoreRecords in flight, for a restore and a mirror.
//
// There are two kinds of calls. A plain call stores its records even if that leaves an offset gap before them, so
// it must never overtake the previous call. A call that is sent ahead has its records in the field Ahead, and the
// leader stores them only if it has all earlier records.
//
// A Pipe makes a plain call if the previous call has succeeded, and otherwise sends the call ahead. If the leader
// does not store all of those records, for any reason, the Pipe waits for the previous call and repeats them in a
// plain call.
package inflight

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

const (
	// callOverheadBytes is added to the size of each call's records. A node needs about that much memory for a call.
	callOverheadBytes = 16 << 10
	// aheadPause is how long no call is sent ahead after the cluster has failed to store one.
	aheadPause = 10 * time.Second
	// defaultCalls is the default of Window.Calls.
	defaultCalls = 4
)

// Window limits the calls that are in flight to one cluster. It grows while answers come quickly, up to the size that
// the node allows. It is safe for concurrent use, and the zero value is ready to use.
type Window struct {
	// Calls is how many plain calls may be in flight whatever their size. Default 4.
	Calls int

	mu           sync.Mutex
	size         int           // the current limit, in bytes
	used         int           // bytes in flight
	plain        int           // plain calls in flight
	noAheadUntil time.Time     // see aheadPause
	changed      chan struct{} // closed when a call ends; nil if nobody waits
}

// reservation is the share of a Window that one call holds.
type reservation struct {
	ahead    bool
	bytes    int
	inFlight int // bytes of all calls when it began
	began    time.Time
}

// acquire waits until the window has room for a call. If previousDone is still open then, the call is to be sent
// ahead.
func (w *Window) acquire(ctx context.Context, bytes int, previousDone <-chan struct{}) (reservation, error) {
	for {
		w.mu.Lock()
		p := reservation{ahead: true, bytes: bytes + callOverheadBytes, began: time.Now()}
		select {
		case <-previousDone:
			p.ahead = false
		default:
		}
		p.inFlight = w.used + p.bytes
		fits := p.inFlight <= w.size
		maySendAhead := p.ahead && fits && p.began.After(w.noAheadUntil)
		maySendPlain := !p.ahead && (fits || w.plain < cmp.Or(w.Calls, defaultCalls))
		if maySendAhead || maySendPlain {
			w.used = p.inFlight
			if !p.ahead {
				w.plain++
			}
			w.mu.Unlock()
			return p, nil
		}
		if w.changed == nil {
			w.changed = make(chan struct{})
		}
		changed := w.changed
		w.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return p, context.Cause(ctx)
		}
	}
}

// release frees the room of a call that has ended, and resizes the window by how long the call took. allowed is the
// node's limit in bytes, or 0 after an error. missed says that the call was sent ahead and the cluster did not
// store it.
func (w *Window) release(p reservation, allowed uint64, missed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used -= p.bytes
	if !p.ahead {
		w.plain--
	}
	if missed {
		w.noAheadUntil = time.Now().Add(aheadPause)
	}
	if proven := link.Flight(p.inFlight, time.Since(p.began)); proven < p.inFlight {
		w.size = min(w.size, proven)
	} else {
		w.size = max(w.size, proven)
	}
	w.size = int(min(uint64(w.size), allowed))
	if w.changed != nil {
		close(w.changed)
		w.changed = nil
	}
}
