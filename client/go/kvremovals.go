package client

import (
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
)

// A key can leave a bucket without a tombstone: by an erasure, a purge, retention, or a record that the client may not
// read. The node then sends REMOVALS to the subscription of a watch, after all records that it had read before.
//
// The notice must keep its place among the records. So it goes through the subscription's queue as an item with an
// error, and Subscription.All yields it as that error. The watch recognizes the error (watcher.noteRemoval), and
// compares its keys with those of the partition.

// bucketOption is the internal option of Subscribe for a KV watch. It asks the nodes for REMOVALS.
type bucketOption struct{}

func (bucketOption) subscribe(c *subscribeConfig) { c.bucket = true }

// removalsNotice carries a REMOVALS frame through the iteration.
type removalsNotice struct{ wire.Removals }

func (*removalsNotice) Error() string { return "tidewire: keys may have been removed" }

// errRemovalsUnsupported tells a watch that its subscription reads from a node without wire.FeatureBuckets.
var errRemovalsUnsupported = errors.New("tidewire: the node is too old to report removed keys")

// askForRemovalsLocked completes a SUBSCRIBE with what the node needs to report removed keys and tombstones.
func (s *Subscription) askForRemovalsLocked(cn *conn, m *wire.Subscribe) {
	if !cn.hasBuckets() {
		if s.bucket {
			s.addLocked(item{err: errRemovalsUnsupported})
		}
		return
	}
	m.Bucket = s.bucket
	// Age says how long ago the reader began. Tombstones that the node dropped before then cannot concern the reader,
	// so the node does not report them.
	m.Age = ageOf(s.began)
}

// getsRemovals reports whether the subscription serves a watch, and all its nodes have wire.FeatureBuckets. Such nodes
// send REMOVALS. They also report how far they have read, so CatchUp needs no search for the last match
// (backlog.check).
func (s *Subscription) getsRemovals() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, rs := range s.sessionsLocked() {
		if !rs.cn.hasBuckets() {
			return false
		}
	}
	return s.bucket
}

// handleRemovals handles one REMOVALS frame, on the reader goroutine. The frame uses credit, as RECORDS does.
func (s *Subscription) handleRemovals(rs *readSession, f wire.Frame) error {
	notice := new(removalsNotice)
	if err := notice.Decode(f.Body); err != nil {
		return err
	}
	it := item{err: notice, size: int64(wire.HeaderBytes + len(f.Body)), from: rs}
	s.mu.Lock()
	if !rs.live || s.err != nil {
		// The session or the subscription has ended, so the frame's credit no longer matters.
		s.mu.Unlock()
		return nil
	}
	rs.credit -= it.size
	if !rs.dropsLocked(partitionKey{notice.Stream, notice.Partition}) {
		s.addLocked(it)
		s.mu.Unlock()
		return nil
	}
	// Another session reads this partition, so drop the notice. Count it as arrived and at once as consumed, which
	// returns its credit to the node. Without that, each dropped notice would shrink the window.
	s.unconsumed += it.size
	s.mu.Unlock()
	s.consumed(it)
	return nil
}
