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
	// A write of at least bulkWrite bytes is bulk work.
	bulkWrite = 64 << 10
	// A write of records is small if both it and the recent average are below smallWrite. So the last batches of a
	// burst do not count as small.
	smallWrite = turnBytes
	// A replica lags if it is more than nearEntries behind the commit index.
	nearEntries = 8
	// A replica that lags must reduce its lag by one entry for every entriesPerGain that it stores.
	entriesPerGain = 8
)

// yielding passes the writes of one replica through the node's bulk.Gate, where large writes wait for small ones.
//
// The leader may write faster than this replica, because its node may have no small writes to wait for. So a replica
// that lags yields only while it catches up fast enough.
type yielding struct {
	gate       *bulk.Gate
	usualWrite int // a moving average; only raft's main goroutine uses it

	goal    atomic.Uint64 // the index by which the replica must have caught up; 0 while it does not lag
	hurries atomic.Bool   // the replica would miss that goal, so its writes are urgent
}

// noteAppend measures the replica's lag by an append from the leader, and decides whether the replica must hurry.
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
