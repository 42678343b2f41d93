package client

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/proto/wire"
)

// budget limits the bytes of records that are not yet acknowledged. While there is room,
// it costs one compare-and-swap. At the limit, callers wait and are served in order.
type budget struct {
	limit int64
	rates atomic.Pointer[wire.Rates] // of the client's quotas; nil: none
	used  atomic.Int64
	queue atomic.Int32 // len(waiting), readable without mu

	mu      sync.Mutex
	waiting []*grant
	closed  bool
}

type grant struct {
	n, records int64
	given      chan error // buffered
}

// setRates lowers the limit to what the quotas pay for in half a second. So batches stay small, and records wait before the client takes them,
// where the caller can still give up.
func (b *budget) setRates(r wire.Rates) {
	if r == (wire.Rates{}) {
		b.rates.Store(nil)
	} else {
		b.rates.Store(&r)
	}
	b.release(0)
}

// limitFor returns the limit for so many records of n bytes in all. It takes the other records to be of the same size.
func (b *budget) limitFor(n, records int64) int64 {
	r := b.rates.Load()
	if r == nil {
		return b.limit
	}
	limit := float64(b.limit)
	for _, bytes := range [...]float64{float64(r.Bytes), float64(r.Records) * float64(n/records)} {
		if bytes > 0 {
			limit = min(limit, bytes/2)
		}
	}
	return int64(limit)
}

// tryAcquire takes n bytes if there is room. It always succeeds if nothing is in use, so a record may be larger than the limit.
func (b *budget) tryAcquire(n, records int64) bool {
	for limit := b.limitFor(n, records); ; {
		used := b.used.Load()
		if used != 0 && used+n > limit {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

// acquire takes n bytes for so many records. It waits for them until ctx ends.
func (b *budget) acquire(ctx context.Context, n, records int64) error {
	if b.queue.Load() == 0 && b.tryAcquire(n, records) {
		return nil
	}
	g := &grant{n: n, records: records, given: make(chan error, 1)}
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrClosed
	}
	b.waiting = append(b.waiting, g)
	b.queue.Add(1) // before the attempt: a release either comes first and makes room, or sees the queue
	b.grantLocked()
	b.mu.Unlock()
	select {
	case err := <-g.given:
		return err
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, w := range b.waiting {
		if w == g {
			b.waiting = append(b.waiting[:i], b.waiting[i+1:]...)
			b.queue.Add(-1)
			b.grantLocked() // the next caller may need fewer bytes
			return context.Cause(ctx)
		}
	}
	if err := <-g.given; err != nil { // the answer came at the same moment
		return err
	}
	b.used.Add(-n)
	b.grantLocked()
	return context.Cause(ctx)
}

func (b *budget) release(n int64) {
	b.used.Add(-n)
	if b.queue.Load() > 0 {
		b.mu.Lock()
		b.grantLocked()
		b.mu.Unlock()
	}
}

func (b *budget) grantLocked() {
	for len(b.waiting) > 0 && b.tryAcquire(b.waiting[0].n, b.waiting[0].records) {
		b.waiting[0].given <- nil
		b.waiting[0] = nil
		b.waiting = b.waiting[1:]
		b.queue.Add(-1)
	}
}

func (b *budget) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, g := range b.waiting {
		g.given <- ErrClosed
		b.queue.Add(-1)
	}
	b.waiting = nil
}
