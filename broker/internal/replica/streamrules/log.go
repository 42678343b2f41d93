package streamrules

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrLost is in the error of a read if records are damaged, and no replica has a good copy.
var ErrLost = errors.New("nats: records are lost")

// Log is this node's replica of a partition. Its methods are safe for concurrent use, and may read the disk.
type Log interface {
	// Stream returns the stream as the partition serves it at present.
	Stream() *catalog.Stream
	// Gone reports whether the stream was deleted, or the replica has moved to another node.
	Gone() bool
	// Leads reports whether this node leads the partition.
	Leads() bool
	// Bounds returns the offsets of the first record and after the last one that is committed, and how many bytes the
	// log has on disk.
	Bounds() (start, end uint64, bytes int64)
	// OffsetAt returns the offset of the first record that the node received at a time, in Unix ms, or later.
	OffsetAt(ms int64) (uint64, error)
	// At calls visit for the record at an offset. It returns false if there is none, because it was deleted or has
	// expired. A record that cannot be read is an error.
	At(offset uint64, visit func(*Record)) (found bool, err error)
	// Reader returns a reader that begins at an offset. The caller closes it.
	Reader(from uint64) Reader
	// Erasures returns a number that rises when records may have been erased without a call from Store.FollowRemovals.
	Erasures() uint64
}

// Store is a Log in which a Stream stores its decisions. Methods that change the partition work only on the leader, and
// return when a majority has the change.
type Store interface {
	Log
	// Term returns the last term in which this node has led the partition.
	Term() uint64
	// InStore reports whether a read at an offset waits for the object store.
	InStore(offset uint64) bool
	// HasGaps reports whether single records were removed, erased or left out by a mirror or a restore, or can expire.
	HasGaps() bool
	// Skipped returns the offsets that recoveries have skipped.
	Skipped() offsets.Skipped
	// Missed returns how many records a reader misses if [start, end) is deleted first.
	Missed(start, end uint64) uint64
	// Now returns the time of the node, and whether anything may be deleted by that clock.
	Now() (now time.Time, trusted bool)
	// StoredAt returns the time from which the age of a record counts, in Unix ms; see raft.Partition.StoredAt.
	StoredAt(offset uint64, stamp, now int64) int64
	// AgedBelow returns an offset below which all records are older than age.
	AgedBelow(age time.Duration) uint64
	// FollowRemovals calls notify with the offsets of each later removal, until the caller calls stop. notify must not
	// block.
	FollowRemovals(notify func(offsets.Set)) (stop func())
	// Removes reports whether Remove and MoveStart can work: the stream has no tiering.
	Removes() bool
	// Remove hides records that the rules have dropped from all readers.
	Remove(records offsets.Set) error
	// Consume does what Remove does, and makes a standby of the stream remove the records too.
	Consume(records offsets.Set) error
	// MoveStart deletes the records below an offset. Consumers that have not acked them are told.
	MoveStart(to uint64) error
	// Free deletes the segments that lie entirely below the offset oldestKept. The records from removedFrom on were
	// removed on purpose, so they do not count as lost for consumers.
	Free(removedFrom, oldestKept uint64) error
	// Consumers returns all consumers of the partition.
	Consumers() []Consumer
}

// Consumer is what the log says about a consumer.
type Consumer struct {
	ID      uint64
	Name    string
	Filters []string
	// Left has the offsets that it has not acked, including those that it gave up on. The last range has no end.
	Left offsets.Set
}

// Reader reads the committed records of a Log, in order. It is not safe for concurrent use.
type Reader interface {
	// Next calls visit for some of the next records, and returns where it will continue. If that is the end of the log,
	// there are no more now. A record is valid until visit returns.
	//
	// It passes over deleted records. With ErrLost it has passed over lost ones, up to next. After other errors it
	// stays where it was.
	Next(visit func(*Record)) (next uint64, err error)
	// Allow makes Next stop at a large entry that exceeds the bytes that the caller has reserved; see memory.Needs.
	Allow(reserved int)
	// Seek continues at an offset.
	Seek(offset uint64)
	// Leave releases most of what the reader holds, if it will not be used for a while.
	Leave()
	Close()
}

// Record is one record of a Log.
type Record struct {
	*wire.Record
	Offset uint64
	Stored int64 // when the node received it, Unix ms
	Own    bool  // this node received it, when it last led the partition; only a Reader sets it
}

// Publish stores a batch of one record. It stores nothing, and returns false, if another record with the same subject
// may have arrived at the offset end or later.
type Publish func(ctx context.Context, batch []byte, end uint64) (stored bool, err error)
