package raft

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// Observer receives measurements of a group. Its methods must not block, because Entry runs on the goroutine of the
// state machine.
type Observer interface {
	// Entry is called for each entry with records that this node has proposed, after its batches were answered.
	Entry(EntryTimes)
	// Snapshot is called after a snapshot was taken or has failed.
	Snapshot(took time.Duration, err error)
}

// EntryTimes says when one entry reached each stage. The times are monotonic clock readings of this node.
type EntryTimes struct {
	Batches int
	Records uint64
	Bytes   int // size of its batches

	Queued    time.Time // when its first batch was enqueued
	Proposed  time.Time // when it was given to raft
	Storing   time.Time // when StoreLogs began to write it; zero if that is unknown
	Stored    time.Time // when it was on stable storage on this node
	Committed time.Time // when the state machine applied it; the answers follow
}

// timesOf returns the times of an entry that is being applied. The FSM goroutine calls it.
func (p *Partition) timesOf(o *outgoing, e storage.Entry) EntryTimes {
	t := EntryTimes{
		Batches:   len(o.pendings),
		Records:   uint64(e.Records),
		Bytes:     len(Batches(e)),
		Queued:    o.opened,
		Proposed:  o.sealed,
		Committed: time.Now(),
	}
	if p.group != nil { // nil in tests that simulate raft
		t.Storing, t.Stored = p.group.logs.writes.find(uint64(e.Index))
	}
	return t
}

// writeTimes records when the last few writes to the log began and ended. It has room for more entries than can be
// stored but not yet applied: maxPipelined of a partition, and a few that raft writes itself.
type writeTimes struct {
	mu   sync.Mutex // used by raft's main goroutine and by the FSM goroutine
	ring [maxPipelined + reservedSlots]writeTime
	next int
}

type writeTime struct {
	first, last  uint64 // indexes
	began, ended time.Time
}

func (w *writeTimes) add(first, last uint64, began, ended time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ring[w.next] = writeTime{first: first, last: last, began: began, ended: ended}
	w.next = (w.next + 1) % len(w.ring)
}

// find returns the times of the newest write of an entry, or zero times if they are no longer recorded.
func (w *writeTimes) find(index uint64) (began, ended time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.ring {
		t := &w.ring[(w.next-1-i+2*len(w.ring))%len(w.ring)]
		if t.first <= index && index <= t.last {
			return t.began, t.ended
		}
	}
	return time.Time{}, time.Time{}
}
