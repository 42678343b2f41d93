package engine

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// countTime is how long publishes wait for the first count at most. NATS clients give up after five seconds.
	countTime = 3 * time.Second
	// countPause is the least time between two counts.
	countPause = 500 * time.Millisecond
	// largeKeyBytes is above what a key needs with the longest history, or as the longest subject.
	largeKeyBytes = 1 << 10
)

// keyCount keeps the budgets of keys and subjects current while clients write to buckets. A key counts only when its
// replica has read it, so the budgets look empty after a start, and lag for the buckets that other nodes lead.
type keyCount struct {
	first   sync.Once
	running atomic.Bool
	usable  atomic.Bool
}

// keysCounted reports whether the budgets may decide about new keys. It begins a count if one is due, and does not block.
func (en *Engine) keysCounted() bool {
	c := &en.keyCount
	c.first.Do(func() {
		c.usable.Store(en.bucketRecords() <= uint64(en.Memory.SubjectCeiling()/largeKeyBytes))
		time.AfterFunc(countTime, func() { c.usable.Store(true) })
	})
	if c.running.CompareAndSwap(false, true) && !en.Requests.Go(en.countKeys) {
		c.running.Store(false)
	}
	return c.usable.Load()
}

// bucketRecords is an upper bound of the node's keys.
func (en *Engine) bucketRecords() (records uint64) {
	for _, p := range en.replicas.Partitions.All() {
		if p.Latest() != nil {
			b := p.Raft.Log().Bounds()
			records += p.Span(uint64(b.Start), uint64(b.End))
		}
	}
	return records
}

func (en *Engine) countKeys() {
	for _, p := range en.replicas.Partitions.All() {
		if p.Latest() != nil && !p.Gone.Load() && en.Ctx.Err() == nil {
			_ = en.Guarded(p.Latest().Advance) // compaction reports the error
		}
	}
	en.keyCount.usable.Store(true)
	time.AfterFunc(countPause, func() { en.keyCount.running.Store(false) })
}
