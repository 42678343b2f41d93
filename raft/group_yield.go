package raft

import (
	"slices"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/bulk"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

const (
	// A write of at least bulkWrite is bulk work. One of records is small if it and those before it are below
	// smallWrite, so the last batches of a burst are not.
	smallWrite, bulkWrite = turnBytes, 64 << 10

	// A replica lags if it lacks more than nearEntries. It must then gain one entry for every entriesPerGain that it
	// stores.
	nearEntries, entriesPerGain = 8, 8
)

// yielding passes the writes of one replica through the node's bulk.Gate.
//
// The leader and the other replicas may have no small writes to yield to. So a replica yields only while it catches up
// fast enough.
type yielding struct {
	gate       *bulk.Gate
	usualWrite int // a moving average; only raft's main goroutine uses it

	goal    atomic.Uint64 // the index by which the replica must have caught up; 0 while it is near
	hurries atomic.Bool   // it would miss that goal
}

// noteAppend takes an append from the leader.
func (y *yielding) noteAppend(r *hraft.AppendEntriesRequest) {
	if len(r.Entries) == 0 {
		return
	}
	last, _ := rpc.LastOf(r)
	if r.LeaderCommitIndex <= last+nearEntries {
		y.caughtUp()
		return
	}
	expected := last + entriesPerGain*(r.LeaderCommitIndex-last)
	y.goal.CompareAndSwap(0, expected)
	y.hurries.Store(expected > y.goal.Load())
}

func (y *yielding) caughtUp() {
	y.goal.Store(0)
	y.hurries.Store(false)
}

// write appends entries with that many bytes of payload to the log.
func (y *yielding) write(log *storage.Log, entries []storage.Entry, bytes int, commit storage.Index) error {
	y.usualWrite += (bytes - y.usualWrite) / 4
	hasRecords := func(e storage.Entry) bool { return e.Records > 0 }
	switch {
	case bytes >= bulkWrite && y.hurries.Load():
		defer y.gate.UrgentStep(bytes)()
	case bytes >= bulkWrite:
		defer y.gate.Step(bytes)()
	case max(bytes, y.usualWrite) < smallWrite && slices.ContainsFunc(entries, hasRecords):
		defer y.gate.EndSmall(y.gate.BeginSmall())
	}
	return log.Append(entries, commit)
}
