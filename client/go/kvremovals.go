package client

import (
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
)

// A key can leave a bucket without a tombstone: by an erasure, a purge, retention, or a record that the client may not
// read. The node then sends REMOVALS to the subscription of a watch, after all records that it had read before. The
// iteration yields it in the place of an error, and the watch compares its keys with those of the partition.

// bucketOption is the internal option of Subscribe for a KV watch. It asks the nodes for REMOVALS.
type bucketOption struct{}

func (bucketOption) subscribe(c *subscribeConfig) { c.bucket = true }

// removalsNotice carries a REMOVALS frame through the iteration.
type removalsNotice struct{ wire.Removals }

func (*removalsNotice) Error() string { return "tidewire: keys may have been removed" }

// errNoRemovals is the notice that the subscription of a watch reads from a node without wire.FeatureBuckets.
var errNoRemovals = errors.New("tidewire: the node is too old to report removed keys")

// askForRemovalsLocked completes a SUBSCRIBE with what the node needs to report removed keys and tombstones.
func (s *Subscription) askForRemovalsLocked(cn *conn, m *wire.Subscribe) {
	if !cn.hasBuckets() {
		if s.bucket {
			s.addLocked(item{err: errNoRemovals})
		}
		return
	}
	m.Bucket = s.bucket
	m.Age = ageOf(s.began)
}

// getsRemovals reports whether all nodes of the subscription send REMOVALS, and say how far they have read.
func (s *Subscription) getsRemovals() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.sessionsLocked() {
		if !b.cn.hasBuckets() {
			return false
		}
	}
	return s.bucket
}

// removals handles one REMOVALS frame, on the reader goroutine.
func (s *Subscription) removals(b *readSession, f wire.Frame) error {
	notice := new(removalsNotice)
	if err := notice.Decode(f.Body); err != nil {
		return err
	}
	it := item{err: notice, size: int64(wire.HeaderBytes + len(f.Body)), from: b}
	s.mu.Lock()
	if !b.live || s.err != nil {
		s.mu.Unlock()
		return nil
	}
	b.credit -= it.size
	if !b.dropsLocked(partitionKey{notice.Stream, notice.Partition}) {
		s.addLocked(it)
		s.mu.Unlock()
		return nil
	}
	s.unconsumed += it.size
	s.mu.Unlock()
	s.consumed(it)
	return nil
}
