package storage

import "sync/atomic"

// Memory is a node-wide budget for the newest entries that logs keep in memory. It never refuses an append. Instead, a
// log that appends while the node is over budget drops its own oldest entries from memory, until the node is within the
// budget or the log has none left there. A log that does not append keeps its entries in memory until Cool drops them.
type Memory struct {
	limit atomic.Int64
	used  atomic.Int64
}

// NewMemory returns a budget of limit bytes.
func NewMemory(limit int64) *Memory {
	m := new(Memory)
	m.SetLimit(limit)
	return m
}

// SetLimit changes the limit. If it is lower, the logs free memory as they append.
func (m *Memory) SetLimit(limit int64) { m.limit.Store(limit) }

// Limit returns the budget in bytes.
func (m *Memory) Limit() int64 { return m.limit.Load() }

// Used returns how many bytes the logs hold in memory.
func (m *Memory) Used() int64 {
	if m == nil {
		return 0
	}
	return m.used.Load()
}

func (m *Memory) add(n int64) {
	if m != nil {
		m.used.Add(n)
	}
}

func (m *Memory) exceeded() bool { return m != nil && m.used.Load() > m.limit.Load() }

// halfUsed reports whether more than half of the budget is in use.
func (m *Memory) halfUsed() bool { return m != nil && m.used.Load() > m.limit.Load()/2 }

// SyncLimit limits how many syncs run at the same time on a node. Without it, a hundred busy partitions would block a
// hundred threads, and each additional sync would make the slowest one slower.
type SyncLimit struct {
	slots chan struct{}
	peak  atomic.Int64 // the most slots in use at the start of a sync, since the last call of Most
}

// NewSyncLimit returns a limit of n syncs, but at least one.
func NewSyncLimit(n int) *SyncLimit { return &SyncLimit{slots: make(chan struct{}, max(n, 1))} }

// sync waits for a free slot and runs f.Sync.
func (s *SyncLimit) sync(f File) error {
	if s == nil {
		return f.Sync()
	}
	s.slots <- struct{}{}
	defer func() { <-s.slots }()
	inUse := int64(len(s.slots))
	for {
		if most := s.peak.Load(); inUse <= most || s.peak.CompareAndSwap(most, inUse) {
			return f.Sync()
		}
	}
}

// Most returns the largest number of syncs that ran at the same time since the last call.
func (s *SyncLimit) Most() int { return max(int(s.peak.Swap(0)), len(s.slots)) }
