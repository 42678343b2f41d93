package engine

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// countTime is the longest that publishes wait for the first count. NATS clients give up after five seconds.
	countTime = 3 * time.Second
	// countPause is the least time between two counts.
	countPause = 500 * time.Millisecond
	// largeKeyBytes is an upper bound of the memory for one key, even with the longest history or subject.
	largeKeyBytes = 1 << 10
)

// keyCount keeps the memory budgets of keys and subjects current while clients write to KV buckets. A key counts only
// once its replica has indexed it. Without this, the budgets would look empty after a start, and lag for the buckets
// that other nodes lead.
type keyCount struct {
	first   sync.Once
	running atomic.Bool // a count runs, or the pause after it
	usable  atomic.Bool // the budgets are accurate enough to admit new keys
}

// keysCounted reports whether the budgets are accurate enough to admit new keys. It starts a count if one is due, and
// does not block.
func (en *Engine) keysCounted() bool {
	c := &en.keyCount
	c.first.Do(func() {
		// If all records would fit even as keys of their own, publishes need not wait for the count.
		c.usable.Store(en.bucketRecords() <= uint64(en.Memory.SubjectCeiling()/largeKeyBytes))
		time.AfterFunc(countTime, func() { c.usable.Store(true) })
	})
	if c.running.CompareAndSwap(false, true) {
		if started := en.Requests.Go(en.countKeys); !started {
			c.running.Store(false)
		}
	}
	return c.usable.Load()
}

// bucketRecords returns the number of records in the node's compacted partitions, an upper bound of its keys.
func (en *Engine) bucketRecords() (records uint64) {
	for _, p := range en.replicas.Partitions.All() {
		if p.Latest() != nil {
			b := p.Raft.Log().Bounds()
			records += p.Span(uint64(b.Start), uint64(b.End))
		}
	}
	return records
}

// countKeys brings the key index of each compacted partition up to date.
func (en *Engine) countKeys() {
	for _, p := range en.replicas.Partitions.All() {
		if p.Latest() != nil && !p.Gone.Load() && en.Ctx.Err() == nil {
			_ = en.Guarded(p.Latest().Advance) // compaction reports the error
		}
	}
	en.keyCount.usable.Store(true)
	time.AfterFunc(countPause, func() { en.keyCount.running.Store(false) })
}
