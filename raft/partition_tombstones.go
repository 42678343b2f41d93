package raft

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// A replica that copies records by offset gets a value long before the tombstone that deletes it. If the source dropped
// the tombstone in between, the key would come back in the copy. So each request for records gives a lease, during which
// the source keeps its tombstones. A copy that pauses for longer starts again.

const (
	// maxCopyPause is the longest time that a copy may take from one request to the answer to its next request.
	maxCopyPause = time.Hour
	// copyLease is how long the source keeps its tombstones after a request. It has a margin for clocks that drift.
	copyLease = maxCopyPause + time.Minute
)

// tombstoneLease keeps copies and the dropping of tombstones apart. Each side sets its field before it reads the other.
type tombstoneLease struct {
	renewed  atomic.Pointer[time.Time]
	dropping atomic.Bool
}

// renew extends the lease, and waits for a rewrite that is already dropping tombstones.
func (l *tombstoneLease) renew(ctx context.Context) error {
	l.renewed.Store(new(time.Now()))
	for l.dropping.Load() {
		if !backoff.Sleep(ctx, fetchPause) {
			return ctx.Err()
		}
	}
	return nil
}

// KeepsTombstones reports whether another replica may be copying the records of this one.
func (p *Partition) KeepsTombstones() bool {
	renewed := p.group.tombstones.renewed.Load()
	return renewed != nil && time.Since(*renewed) < copyLease
}

// HoldCopies makes other replicas' requests for records wait until the caller calls end. Until then, the caller must
// not wait for another replica. There is one caller at a time.
func (p *Partition) HoldCopies() (end func()) {
	dropping := &p.group.tombstones.dropping
	dropping.Store(true)
	return func() { dropping.Store(false) }
}

// BeginTombstoneDrop reports whether a Rewrite may drop tombstones now. If so, requests for records wait until the
// caller calls end, as with HoldCopies.
func (p *Partition) BeginTombstoneDrop() (end func(), ok bool) {
	end = p.HoldCopies()
	if p.KeepsTombstones() {
		end()
		return nil, false
	}
	return end, true
}
