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
		r := reservation{ahead: true, bytes: bytes + callOverheadBytes, began: time.Now()}
		select {
		case <-previousDone:
			r.ahead = false
		default:
		}
		r.inFlight = w.used + r.bytes
		fits := r.inFlight <= w.size
		maySendAhead := r.ahead && fits && r.began.After(w.noAheadUntil)
		// A few plain calls may exceed the window. The window starts at 0, and grows only from the answers to calls.
		maySendPlain := !r.ahead && (fits || w.plain < cmp.Or(w.Calls, defaultCalls))
		if maySendAhead || maySendPlain {
			w.used = r.inFlight
			if !r.ahead {
				w.plain++
			}
			w.mu.Unlock()
			return r, nil
		}
		if w.changed == nil {
			w.changed = make(chan struct{})
		}
		changed := w.changed
		w.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return r, context.Cause(ctx)
		}
	}
}

// release frees the room of a call that has ended, and resizes the window by how long the call took. allowed is the
// node's limit in bytes, or 0 after an error. missed says that the call was sent ahead and the cluster did not
// store it.
func (w *Window) release(r reservation, allowed uint64, missed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used -= r.bytes
	if !r.ahead {
		w.plain--
	}
	if missed {
		w.noAheadUntil = time.Now().Add(aheadPause)
	}
	// proven is how many bytes may be in flight at the speed that this call has seen. If more were in flight, the
	// window is too large. If fewer were, the call says nothing against a larger window, so it may only grow.
	if proven := link.Flight(r.inFlight, time.Since(r.began)); proven < r.inFlight {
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
