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
	// A write of records is small if both it and the recent average are below smallWrite bytes. So the last batches of
	// a burst do not count as small. It is the size from which an entry waits for a turn at the disk
	// (partition_turn.go).
	smallWrite = turnBytes
	// A replica lags if it is more than nearEntries behind the commit index.
	nearEntries = 8
	// A replica that lags must reduce its lag by one entry for every entriesPerGain that it stores.
	entriesPerGain = 8
	// averagedWrites is about how many recent writes the moving average of their sizes covers.
	averagedWrites = 4
)

// writePriority passes the writes of one replica through the node's bulk.Gate, where large writes wait for small ones.
//
// The leader may write faster than this replica, because its node may have no small writes to wait for. So a replica
// that lags yields only while it catches up fast enough.
type writePriority struct {
	gate         *bulk.Gate
	averageBytes int // moving average of the sizes of writes; only raft's main goroutine uses it

	goal   atomic.Uint64 // the index by which the replica must have caught up; 0 while it does not lag
	urgent atomic.Bool   // the replica would miss that goal, so its writes are urgent
}

// noteAppend measures the replica's lag by an append from the leader, and decides whether the replica must hurry.
func (p *writePriority) noteAppend(r *hraft.AppendEntriesRequest) {
	if len(r.Entries) == 0 {
		return
	}
	last, _ := rpc.LastOf(r)
	if r.LeaderCommitIndex <= last+nearEntries {
		p.caughtUp()
		return
	}
	// At the minimum speed, the lag reaches 0 at the index caughtUpAt. The first such estimate becomes the goal. If a
	// later one is higher, the replica is catching up too slowly.
	lag := r.LeaderCommitIndex - last
	caughtUpAt := last + entriesPerGain*lag
	p.goal.CompareAndSwap(0, caughtUpAt)
	p.urgent.Store(caughtUpAt > p.goal.Load())
}

func (p *writePriority) caughtUp() {
	p.goal.Store(0)
	p.urgent.Store(false)
}

// write appends entries with that many bytes of payload to the log.
func (p *writePriority) write(log *storage.Log, entries []storage.Entry, bytes int, commit storage.Index) error {
	p.averageBytes += (bytes - p.averageBytes) / averagedWrites
	hasRecords := func(e storage.Entry) bool { return e.Records > 0 }
	switch {
	case bytes >= bulkWrite && p.urgent.Load():
		endStep := p.gate.UrgentStep(bytes)
		defer endStep()
	case bytes >= bulkWrite:
		endStep := p.gate.Step(bytes)
		defer endStep()
	case max(bytes, p.averageBytes) < smallWrite && slices.ContainsFunc(entries, hasRecords):
		small := p.gate.BeginSmall()
		defer p.gate.EndSmall(small)
	}
	return log.Append(entries, commit)
}
