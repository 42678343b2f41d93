package replica

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// TombstoneCheck finds out whether compaction has dropped tombstones before one reader got them. Such a reader may have
// read the value of a key, and would never learn that the key was deleted.
type TombstoneCheck struct {
	// Since is a time on the node's clock. Earlier drops do not concern the reader, because it had read no value yet,
	// or has been told of them. If Since is zero, all drops count.
	Since time.Time
}

// Missed returns the offset after the last dropped tombstone that the reader needs at a position, or 0. It reports each
// drop once. Call it after a Reader has read from that position, before the client gets the result. It does not block.
func (c *TombstoneCheck) Missed(p *Partition, position uint64) (end uint64) {
	if p.Latest() == nil {
		return 0
	}
	now := p.replicas.Config().Clock()
	if position <= p.Start() { // it has no value that a tombstone could delete
		c.Since = now
		return 0
	}
	end = p.Latest().DroppedSince(c.Since)
	if end <= position {
		return 0
	}
	c.Since = now
	return end
}

// DropsTombstones reports whether compaction is known to have dropped any tombstone in this partition.
func (p *Partition) DropsTombstones() bool {
	return p.Latest() != nil && p.Latest().DroppedSince(time.Time{}) > 0
}

// TombstonesError returns the error for a reader at position that may have missed tombstones. end is the result of
// TombstoneCheck.Missed.
func (p *Partition) TombstonesError(position, end uint64) *wire.Error {
	return &wire.Error{
		Code:  wire.CodeOffsetRange,
		Value: position,
		About: p.About(wire.DetailTombstonesGone),
		Message: fmt.Sprintf(
			"%v: compaction may have removed unread tombstones below offset %d, so a table from earlier records can have "+
				"deleted keys: build it again from the first record", p, end),
	}
}
