// Package inflight keeps several calls of RestoreRecords in flight, for a restore and a mirror.
//
// A plain call leaves all offsets before its records free, so it must never overtake the call before it. A Pipe sends a
// call plain only after that one has succeeded. Until then it sends the records in the field ahead, which the leader
// stores only if it has all before them. If that attempt stores too little, for any reason, the Pipe sends the records
// again as a plain call when their turn has come.
package inflight

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

const (
	// callBytes is what a call counts for besides its records. A node keeps about that much for it.
	callBytes = 16 << 10
	// calmTime is for how long nothing is sent ahead after the cluster has not stored such a call.
	calmTime = 10 * time.Second
)

// Window limits the calls that are in flight to one cluster. It grows while answers come quickly, up to the size that
// the node allows. It is safe for concurrent use, and the zero value is ready to use.
type Window struct {
	// Calls is how many plain calls may be in flight whatever their size. Default 4.
	Calls int

	mu      sync.Mutex
	size    int // bytes
	used    int // bytes
	plain   int // calls
	calm    time.Time
	changed chan struct{} // closed when a call ends; nil if nobody waits
}

// place is the room of one call in a Window.
type place struct {
	ahead    bool
	bytes    int
	inFlight int // bytes of all calls when it began
	began    time.Time
}

// take waits for room. The call is ahead if the channel before is still open.
func (w *Window) take(ctx context.Context, bytes int, before <-chan struct{}) (place, error) {
	for {
		w.mu.Lock()
		p := place{ahead: true, bytes: bytes + callBytes, began: time.Now()}
		select {
		case <-before:
			p.ahead = false
		default:
		}
		p.inFlight = w.used + p.bytes
		fits := p.inFlight <= w.size
		if p.ahead && fits && p.began.After(w.calm) || !p.ahead && (fits || w.plain < cmp.Or(w.Calls, 4)) {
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

// release ends a call. allowed is the window of the node, and 0 after an error. missed says that the cluster has not
// stored what was sent ahead.
func (w *Window) release(p place, allowed uint64, missed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used -= p.bytes
	if !p.ahead {
		w.plain--
	}
	if missed {
		w.calm = time.Now().Add(calmTime)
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
