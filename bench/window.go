package bench

import (
	"context"
	"sync/atomic"

	client "github.com/tidewire/tidewire/client/go"
)

// window limits the calls in flight and remembers when each began. One goroutine acquires slots, and another releases
// them. Neither takes a lock while there are free slots.
type window struct {
	free    []*slot // a ring of the free slots
	mask    uint64
	head    atomic.Uint64 // slots taken from the ring so far; only the sender writes it
	tail    atomic.Uint64 // slots released so far
	waiting atomic.Bool   // the sender waits for wake
	wake    chan struct{}
	total   uint64 // slots created so far; only the sender uses it
	limit   uint64
}

// slot is one call in flight.
type slot struct {
	began    int64 // nanoseconds on the run's clock
	measured bool
	done     func(client.Ack, error) // created once for each slot, so that a call allocates nothing
}

func newWindow(n int) *window {
	size := 1
	for size < n {
		size *= 2
	}
	return &window{free: make([]*slot, size), mask: uint64(size - 1), wake: make(chan struct{}, 1), limit: uint64(n)}
}

// acquire returns a free slot, or else a new one. At the limit it waits for a free one, and returns nil if ctx ends first.
func (w *window) acquire(ctx context.Context) *slot {
	head := w.head.Load()
	if w.total < w.limit && w.tail.Load() == head {
		w.total++
		return &slot{}
	}
	if !w.await(ctx, head+1) {
		return nil
	}
	p := w.free[head&w.mask]
	w.head.Store(head + 1)
	return p
}

// drain waits until every slot is free. It returns false if ctx ends first.
func (w *window) drain(ctx context.Context) bool { return w.await(ctx, w.head.Load()+w.total) }

// await waits until tail reaches n. It returns false if ctx ends first.
func (w *window) await(ctx context.Context, n uint64) bool {
	for w.tail.Load() < n {
		w.waiting.Store(true)
		if w.tail.Load() >= n { // a slot was released before waiting was set, so no wake-up comes
			w.waiting.Store(false)
			return true
		}
		select {
		case <-w.wake:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// release makes a slot free again.
func (w *window) release(p *slot) {
	tail := w.tail.Load()
	w.free[tail&w.mask] = p
	w.tail.Store(tail + 1)
	if w.waiting.Load() && w.waiting.CompareAndSwap(true, false) {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}
