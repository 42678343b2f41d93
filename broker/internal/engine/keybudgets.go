package engine

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// firstRefreshWait is the longest that publishes wait for the first refresh. NATS clients give up after five
	// seconds.
	firstRefreshWait = 3 * time.Second
	// refreshPause is the least time between two refreshes.
	refreshPause = 500 * time.Millisecond
	// largeKeyBytes is an upper bound of the memory for one key, even with the longest history or subject.
	largeKeyBytes = 1 << 10
)

// keyBudgetRefresh keeps the node's memory budgets for keys and subjects current while clients write to compacted
// streams, such as KV buckets. A key is charged to a budget only once the local replica has indexed it. So the budgets
// would look empty after a start, and would lag for the partitions that other nodes lead. A refresh brings the key
// index of every compacted partition up to date.
type keyBudgetRefresh struct {
	first   sync.Once
	running atomic.Bool // a refresh runs, or the pause after it
	ready   atomic.Bool // publishes need not wait for the first refresh; once true, it stays true
}

// refreshKeyBudgets starts a refresh in the background if one is due, and does not block. It reports whether the caller
// may check a publish against the budgets now. That is so once the first refresh has ended, once firstRefreshWait has
// passed without that, or if the node has too few records to fill a budget.
func (en *Engine) refreshKeyBudgets() (ready bool) {
	refresh := &en.keyBudgetRefresh
	refresh.first.Do(func() {
		records := en.compactedRecords()
		// In a NATS bucket each key is also a subject, so the limit of the subject index applies to keys.
		keysThatFit := uint64(en.Memory.SubjectCeiling() / largeKeyBytes)
		refresh.ready.Store(records <= keysThatFit) // even if each record has a key of its own
		time.AfterFunc(firstRefreshWait, func() { refresh.ready.Store(true) })
	})
	if refresh.running.CompareAndSwap(false, true) {
		if started := en.Requests.Go(en.advanceKeyIndexes); !started {
			refresh.running.Store(false)
		}
	}
	return refresh.ready.Load()
}

// compactedRecords returns the number of records in the node's compacted partitions, an upper bound of its keys.
func (en *Engine) compactedRecords() (records uint64) {
	for _, p := range en.replicas.Partitions.All() {
		compacted := p.Latest() != nil
		if compacted {
			b := p.Raft.Log().Bounds()
			records += p.Span(uint64(b.Start), uint64(b.End))
		}
	}
	return records
}

// advanceKeyIndexes is one refresh: it brings the key index of each compacted partition up to date.
func (en *Engine) advanceKeyIndexes() {
	for _, p := range en.replicas.Partitions.All() {
		keyIndex := p.Latest() // nil unless the partition is compacted
		if keyIndex != nil && !p.Gone.Load() && en.Ctx.Err() == nil {
			_ = en.Guarded(keyIndex.Advance) // compaction reports the error
		}
	}
	en.keyBudgetRefresh.ready.Store(true)
	time.AfterFunc(refreshPause, func() { en.keyBudgetRefresh.running.Store(false) })
}
