package nats

import (
	"context"
	"net"

	"github.com/tidewire/tidewire/auth"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Node is what the listener needs of its node. Its methods are safe for concurrent use.
type Node interface {
	// Limits returns the limits that hold at present.
	Limits() Limits
	// Unsent tells the node that more bytes wait for clients, or fewer, and returns how many may wait for one of them.
	Unsent(more int64) (most int64)
	// Unserved tells the node that more bytes of operations have arrived in part, or fewer. It returns false if there are too many.
	Unserved(more int64) (fits bool)
	// Closed tells the node that it has closed a connection because the client did not do its part.
	Closed(Cause)

	// Catalog returns the streams.
	Catalog() *cluster.State
	// CreateStream, UpdateStream and DeleteStream change a stream. They return when this node serves the change.
	CreateStream(ctx context.Context, spec cluster.StreamSpec) (*cluster.Stream, error)
	UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate) (*cluster.Stream, error)
	DeleteStream(ctx context.Context, name string) error
	// Log returns this node's replica of a partition. Error: ErrStarting if it is about to serve.
	Log(stream uint64, partition uint32) (Log, error)
	// Spread waits for a moment until the other nodes know the catalog as this one does.
	Spread(ctx context.Context)
	// Leader reports whether this node leads a stream with one partition. If not, it returns the address of the leader, or of a node that knows the
	// leader; empty if there is none at present.
	Leader(stream uint64) (address string, here bool)
	// Others returns the numbers of the other nodes of the cluster.
	Others() []uint64
	// Route connects to another node for the mesh (Server.ServeRoute).
	Route(ctx context.Context, node uint64) (net.Conn, error)
	// Dial connects to another node as this client (Server.ServeInside).
	Dial(ctx context.Context, address string, id auth.Identity) (net.Conn, error)
	// Connect returns a client of the cluster with this identity. The caller closes it.
	Connect(ctx context.Context, id auth.Identity) (*client.Client, error)
	// WireError returns how native clients learn of an error.
	WireError(err error) *wire.Error

	// Secure reports whether clients have to prove who they are.
	Secure() bool
	// Identify makes id that of the holder of a token.
	Identify(ctx context.Context, id *auth.Identity, token string) error
	// Valid returns an error if the client's proof of who it is has expired or was revoked. rules is another value after the rules have changed.
	Valid(id *auth.Identity) (rules any, err error)
	// Rights returns a function that returns an error if the client may not do something; nil if every client may do everything. Only one goroutine at
	// a time may call it.
	Rights(id auth.Identity) Rights
}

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

// ConsumerState is what the cluster remembers of a durable consumer.
type ConsumerState struct {
	ID   uint64   // another one after somebody has moved the consumer
	From uint64   // it has finished with all records below this offset
	Open []uint64 // offsets that it has not finished with, between From and To
	To   uint64   // no later record was finished

	Untold Loss // records that retention has deleted, and of which no client knows; without Count
}

// Loss is Count records in [Start, End) that retention has deleted before a consumer came to them.
type Loss struct{ Start, End, Count uint64 }

// LossLog is a Log that remembers what durable consumers have lost.
type LossLog interface {
	// Lose finishes all records below lost.End and counts the loss. It also notes that a client knows of the losses below told.
	Lose(name string, id uint64, lost Loss, told uint64) error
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
