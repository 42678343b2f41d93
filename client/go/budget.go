package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/proto/wire"
)

// budget limits the bytes of records that the client has taken and that are not yet acknowledged (WithMaxInFlight).
//
// While there is room, it needs no lock. At the limit, callers wait. The callers of one partition are served in order,
// and the partitions round-robin.
type budget struct {
	limit       int64
	rates       atomic.Pointer[wire.Rates] // the client's quotas; nil if it has none
	used        atomic.Int64
	waiterCount atomic.Int32 // the number of callers that wait
	full        atomic.Bool  // a caller waits for the overall limit, and not only for its partition's share

	mu      sync.Mutex
	waiting []*producer // the producers that have waiting callers
	closed  bool
}

// share is one partition's part of the budget: the bytes that it uses, and its waiting callers.
type share struct {
	used        atomic.Int64
	waiterCount atomic.Int32 // len(waiting), readable without the lock
	waiting     []*grant     // guarded by budget.mu
}

// grant is the request of a waiting caller for n bytes.
type grant struct {
	n, records int64
	given      chan error // buffered
}

// setRates lowers the limit to what the client's quotas allow in half a second. That keeps batches small, and makes
// records wait before the client takes them, while the caller can still give up.
func (b *budget) setRates(r wire.Rates) {
	if r == (wire.Rates{}) {
		b.rates.Store(nil)
	} else {
		b.rates.Store(&r)
	}
	b.wake()
}

// limitFor returns the limit in bytes for a caller with the given records, n bytes in total. To convert a quota in
// records to bytes, it assumes that all other records have the same size.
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

// allows reports whether a partition may compete for n more bytes. The last eighth of the limit is reserved for
// partitions that are not stalled and use little, so that a stream that is down or slow does not block the others.
func (b *budget) allows(p *producer, n, limit int64) bool {
	if !p.withinRate(n) {
		return false
	}
	if b.fitsUnreserved(n, limit) {
		return true
	}
	own := p.share.used.Load()
	// One stream may use half of the reserve, in equal parts for its partitions.
	little := limit / 16 / int64(len(*p.stream.producers.Load()))
	staysSmall := own == 0 || own+n <= little
	return staysSmall && p.stall.Load() == nil
}

// fitsUnreserved reports whether n more bytes fit without using the reserved last eighth of the limit.
func (b *budget) fitsUnreserved(n, limit int64) bool {
	used := b.used.Load()
	return used == 0 || used+n <= limit-limit/8
}

// tryAcquire takes n bytes if there is room. It always succeeds if nothing is in use, so a record may be larger than
// the limit.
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

// acquire takes n bytes for records of p's partition. If there is no room, it waits until ctx ends.
func (b *budget) acquire(ctx context.Context, p *producer, n, records int64) error {
	limit := b.limitFor(n, records)
	nobodyAhead := p.share.waiterCount.Load() == 0 && !b.full.Load()
	if nobodyAhead && b.allows(p, n, limit) && b.tryAcquire(p, n, limit) {
		return nil
	}
	g := &grant{n: n, records: records, given: make(chan error, 1)}
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrClosed
	}
	p.share.waiting = append(p.share.waiting, g)
	if p.share.waiterCount.Add(1) == 1 {
		b.waiting = append(b.waiting, p)
	}
	b.waiterCount.Add(1) // before the attempt: a release either comes first and makes room, or sees this caller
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

// transfer moves n used bytes from the share of one partition to that of another.
func (b *budget) transfer(from, to *producer, n int64) {
	to.share.used.Add(n)
	from.share.used.Add(-n)
	b.wake()
}

// wake serves the callers that have room now.
func (b *budget) wake() {
	if b.waiterCount.Load() > 0 {
		b.mu.Lock()
		b.grantLocked()
		b.mu.Unlock()
	}
}

// grantLocked serves waiting callers, one of each partition at a time, until the limit is reached.
func (b *budget) grantLocked() {
	for i := 0; i < len(b.waiting); {
		p := b.waiting[i]
		g := p.share.waiting[0]
		limit := b.limitFor(g.n, g.records)
		switch {
		case !b.allows(p, g.n, limit):
			// This partition may not take more at present. Skip it, so that it does not block the others.
			i++
		case b.tryAcquire(p, g.n, limit):
			// answerLocked moves p out of position i, so i already names the next partition.
			b.answerLocked(p, 0, nil)
		default: // stop here, or smaller requests would keep taking the room that g needs
			b.full.Store(true)
			return
		}
	}
	b.full.Store(false)
}

// answerLocked ends the wait of a partition's caller i, and moves the partition to the end of the line.
func (b *budget) answerLocked(p *producer, i int, err error) {
	all := p.share.waiting
	all[i].given <- err
	copy(all[1:], all[:i])
	all[0] = nil
	p.share.waiting = all[1:]
	b.waiterCount.Add(-1)
	at := slices.Index(b.waiting, p)
	b.waiting = slices.Delete(b.waiting, at, at+1)
	if p.share.waiterCount.Add(-1) > 0 {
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
