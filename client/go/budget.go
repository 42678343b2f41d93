package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/proto/wire"
)

// budget limits the bytes of records that are not yet acknowledged. While there is room,
// it needs no lock. At the limit, callers wait. Those of a partition are served in order, and partitions take turns.
type budget struct {
	limit int64
	rates atomic.Pointer[wire.Rates] // of the client's quotas; nil: none
	used  atomic.Int64
	queue atomic.Int32 // the number of callers that wait
	full  atomic.Bool  // a caller waits for the limit, and not only for the share of its partition

	mu      sync.Mutex
	waiting []*producer // whose shares have callers that wait
	closed  bool
}

// share is what one partition has of the budget.
type share struct {
	used    atomic.Int64
	queue   atomic.Int32 // len(waiting), readable without the lock
	waiting []*grant     // guarded by budget.mu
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
	b.wake()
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

// allows reports whether a partition may have n more bytes, if there is room. The last eighth of the limit is for
// partitions that are not stalled and hold little. So the records of a stream that is down or slow hold up no others.
func (b *budget) allows(p *producer, n, limit int64) bool {
	if !p.withinRate(n) {
		return false
	}
	if b.ample(n, limit) {
		return true
	}
	own := p.share.used.Load()
	little := limit / 16 / int64(len(*p.stream.producers.Load()))
	staysSmall := own == 0 || own+n <= little
	return staysSmall && p.stall.Load() == nil
}

// ample reports whether any partition may have n more bytes.
func (b *budget) ample(n, limit int64) bool {
	used := b.used.Load()
	return used == 0 || used+n <= limit-limit/8
}

// tryAcquire takes n bytes if there is room. It always succeeds if nothing is in use, so a record may be larger than the limit.
func (b *budget) tryAcquire(p *producer, n, limit int64) bool {
	for {
		used := b.used.Load()
		if used != 0 && used+n > limit {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			p.share.used.Add(n)
			return true
		}
	}
}

// acquire takes n bytes for so many records of a partition. It waits for them until ctx ends.
func (b *budget) acquire(ctx context.Context, p *producer, n, records int64) error {
	limit := b.limitFor(n, records)
	first := p.share.queue.Load() == 0 && !b.full.Load()
	if first && b.allows(p, n, limit) && b.tryAcquire(p, n, limit) {
		return nil
	}
	g := &grant{n: n, records: records, given: make(chan error, 1)}
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrClosed
	}
	p.share.waiting = append(p.share.waiting, g)
	if p.share.queue.Add(1) == 1 {
		b.waiting = append(b.waiting, p)
	}
	b.queue.Add(1) // before the attempt: a release either comes first and makes room, or sees the queue
	b.grantLocked()
	b.mu.Unlock()
	select {
	case err := <-g.given:
		return err
	case <-ctx.Done():
	}
	b.mu.Lock()
	if i := slices.Index(p.share.waiting, g); i >= 0 {
		b.answerLocked(p, i, context.Cause(ctx))
		b.grantLocked() // the next caller may need fewer bytes
	}
	b.mu.Unlock()
	if err := <-g.given; err != nil {
		return err
	}
	b.release(p, n) // the bytes came at the same moment
	return context.Cause(ctx)
}

func (b *budget) release(p *producer, n int64) {
	p.share.used.Add(-n)
	b.used.Add(-n)
	b.wake()
}

// transfer has n bytes count for another partition.
func (b *budget) transfer(from, to *producer, n int64) {
	to.share.used.Add(n)
	from.share.used.Add(-n)
	b.wake()
}

// wake serves the callers that have room now.
func (b *budget) wake() {
	if b.queue.Load() > 0 {
		b.mu.Lock()
		b.grantLocked()
		b.mu.Unlock()
	}
}

func (b *budget) grantLocked() {
	for i := 0; i < len(b.waiting); {
		p := b.waiting[i]
		g := p.share.waiting[0]
		switch limit := b.limitFor(g.n, g.records); {
		case !b.allows(p, g.n, limit):
			i++
		case b.tryAcquire(p, g.n, limit):
			b.answerLocked(p, 0, nil)
		default: // smaller records must not keep taking its room
			b.full.Store(true)
			return
		}
	}
	b.full.Store(false)
}

// answerLocked ends the wait of caller i of a partition, which then goes to the end of the line.
func (b *budget) answerLocked(p *producer, i int, err error) {
	all := p.share.waiting
	all[i].given <- err
	copy(all[1:], all[:i])
	all[0] = nil
	p.share.waiting = all[1:]
	b.queue.Add(-1)
	at := slices.Index(b.waiting, p)
	b.waiting = slices.Delete(b.waiting, at, at+1)
	if p.share.queue.Add(-1) > 0 {
		b.waiting = append(b.waiting, p)
	}
}

func (b *budget) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for len(b.waiting) > 0 {
		b.answerLocked(b.waiting[0], 0, ErrClosed)
	}
}
