package streamrules

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrLost is in the error of a read if records are damaged, and no replica has a good copy.
var ErrLost = errors.New("nats: records are lost")

// Log is this node's replica of the partition; nats.Log says what its methods do.
type Log interface {
	Stream() *cluster.Stream
	Leads() bool
	Bounds() (start, end uint64, bytes int64)
	OffsetAt(ms int64) (uint64, error)
	At(offset uint64, visit func(*Record)) (found bool, err error)
	Reader(from uint64) Reader
}

// Store is what a Stream needs to store its decisions. Methods that change the partition work only on the leader, and return when a majority has
// the change.
type Store interface {
	// Now returns the time of the node, and whether anything may be deleted by that clock.
	Now() (now time.Time, trusted bool)
	// StoredAt and AgedBelow are those of raft.Partition. They say how old records are.
	StoredAt(offset uint64, stamp, now int64) int64
	AgedBelow(age time.Duration) uint64
	// Erasures returns a number that rises when records may have gone of which FollowRemovals has not told.
	Erasures() uint64
	// FollowRemovals has tell called with the records that are removed, until stop. tell must not block.
	FollowRemovals(tell func(offsets.Set)) (stop func())
	// Removes reports whether Remove and MoveStart can work: the stream has no tiering, and all nodes know removals.
	Removes() bool
	// Remove takes records from all readers.
	Remove(records offsets.Set) error
	// MoveStart deletes the records below an offset. Consumers that have not finished them are told.
	MoveStart(to uint64) error
	// Free deletes the whole segments below oldest. No record was lost from lost on: those were removed.
	Free(lost, oldest uint64) error
	// Retain applies the limits by size and number to whole segments, whatever they hold.
	Retain()
	// Consumers returns all consumers of the partition.
	Consumers() []Consumer
	// Publish stores a batch of one record, unless another one with its subject may have come from the offset end on.
	Publish(ctx context.Context, batch []byte, end uint64) (stored bool, err error)
}

// Consumer is what the log says about a consumer.
type Consumer struct {
	ID      uint64
	Name    string
	Filters []string
	Left    offsets.Set // it has not finished these records, or has given them up; the last range has no end
}

// Reader is what nats.Reader is.
type Reader interface {
	Next(visit func(*Record)) (next uint64, err error)
	Seek(offset uint64)
	Leave()
	Close()
}

// Record has the fields of nats.Record.
type Record struct {
	*wire.Record
	Offset uint64
	Stored int64
	Own    bool
}
