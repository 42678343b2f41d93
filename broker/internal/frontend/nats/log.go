package nats

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrStarting is the error of Node.Log if the partition is about to serve.
var ErrStarting = errors.New("nats: the partition is starting")

// ErrLost is in the error of Log.At and Reader.Next if records are damaged, and no replica has a good copy.
var ErrLost = streamrules.ErrLost

// Log is this node's replica of a partition of a stream. Its methods are safe for concurrent use, and may read the disk.
type Log interface {
	// Stream returns the stream as the partition serves it at present.
	Stream() *cluster.Stream
	// Gone reports whether the stream was deleted, or the replica has moved to another node.
	Gone() bool
	// Leads reports whether this node leads the partition.
	Leads() bool
	// Confirm waits until this replica has all records that were acknowledged before the call.
	Confirm(ctx context.Context) error
	// Bounds returns the offsets of the first record and after the last one that is committed, and how many bytes the log has on disk.
	Bounds() (start, end uint64, bytes int64)
	// OffsetAt returns the offset of the first record that the node received at a time, in Unix ms, or later.
	OffsetAt(ms int64) (uint64, error)
	// At calls visit for the record at an offset. It returns false if there is none, because it was deleted or has expired. A record that cannot be
	// read is an error.
	At(offset uint64, visit func(*Record)) (found bool, err error)
	// Reader returns a reader that begins at an offset. The caller closes it.
	Reader(from uint64) Reader
	// Follow has wake called when there are new records. wake must not block.
	Follow(wake func()) (stop func())

	// DeleteBelow deletes all records below an offset.
	DeleteBelow(offset uint64) error
	// Consumer returns what the cluster remembers of a consumer.
	Consumer(name string) (s ConsumerState, ok bool)
	// KeepConsumer has the cluster remember a consumer that begins at an offset. If there is one with this name, only its settings change.
	KeepConsumer(name string, from uint64, config wire.ConsumerConfig) (id uint64, err error)
	// Finish has the cluster remember that a consumer has finished with all records below floor, and with those at the offsets. Error: ErrMoved.
	Finish(name string, id, floor uint64, offsets []uint64) error
	// ForgetConsumer removes a consumer. It is no error if there is none.
	ForgetConsumer(name string) error

	// Erase deletes the records below an offset whose subject matches the filter.
	Erase(filter string, below uint64) error
}

// ErasingLog is a Log whose records others may erase, and whose records may expire.
type ErasingLog interface {
	// Erasures returns a number that rises when an erasure by subject or key begins.
	Erasures() uint64
	// ExpiryTime returns the time that decides whether a record has expired, in Unix ms; 0 if none can expire.
	ExpiryTime() int64
}

// laggingLog is a Log whose node may learn of a change of the stream later than other nodes do.
type laggingLog interface {
	// CatchUp waits for a moment until Stream has all changes that were acknowledged before the call.
	CatchUp(ctx context.Context) error
}

// Reader reads the committed records of a Log, in order. It is not safe for concurrent use.
type Reader interface {
	// Next calls visit for some of the next records, and returns where it will continue. If that is the end of the log, there are no more now. A
	// record is valid until visit returns.
	//
	// It passes over deleted records. With ErrLost it has passed over lost ones, up to next. After other errors it stays where it was.
	Next(visit func(*Record)) (next uint64, err error)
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

// Replica is a node with a copy of a Log.
type Replica struct {
	Name      string // as in New
	Leads, Up bool
	Lag       uint64 // entries that it lacks
}

// sequence is the number of a record for NATS clients, which count from 1.
func sequence(offset uint64) uint64 { return offset + 1 }

func timeOf(ms int64) time.Time {
	return time.UnixMilli(min(ms, math.MaxInt64/int64(time.Millisecond))).UTC() // clients count nanoseconds in 64 bits
}
