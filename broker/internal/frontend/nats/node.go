package nats

import (
	"context"
	"net"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Node is what the server needs of its node. Its methods are safe for concurrent use.
type Node interface {
	AnnouncingNode
	// Shared returns what the server shares with the other front ends. The server calls it once.
	Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book)
	// Limits returns the limits that hold at present.
	Limits() Limits
	// MaxPayload returns the setting for the bytes of a message. The server takes at least protocol.MaxPayload.
	MaxPayload() int
	// Unsent tells the node that more bytes wait for clients, or fewer, and returns how many may wait for one of them.
	Unsent(more int64) (most int64)
	// Unserved tells the node that more bytes of operations have arrived in part, or fewer. It returns false if there are too many.
	Unserved(more int64) (fits bool)
	// Closed tells the node that it has closed a connection because the client did not do its part.
	Closed(Cause)

	// Catalog returns the streams.
	Catalog() *catalog.State
	// As returns the node for one request of a client.
	As(id auth.Identity) Caller
	// Note changes the notes of a stream that have the settings of consumers.
	Note(ctx context.Context, stream string, notes catalog.Notes) (*catalog.Stream, error)
	// Replicas returns the nodes that have a stream. Only its leader knows their lag.
	Replicas(st *catalog.Stream) []Replica
	// CountConsumers asks the leader of a stream how many consumers NATS clients have stored there.
	CountConsumers(ctx context.Context, st *catalog.Stream) (int, error)
	// StoreEvent stores a message of the node, once for each id. It returns false if no stream captures the subject.
	StoreEvent(ctx context.Context, subject string, data []byte, id wire.ID) (stored bool, err error)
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
	// Publishers returns a new pool of clients of the cluster. The server closes it.
	Publishers() *inside.Pool
	// WireError returns how native clients learn of an error.
	WireError(err error) *wire.Error

	// Secure reports whether clients have to prove who they are.
	Secure() bool
	// Identify makes id that of the holder of a token.
	Identify(ctx context.Context, id *auth.Identity, token string) error
	// Valid returns an error if the client's proof of who it is has expired or was revoked. rules is another value after the rules have changed.
	Valid(id *auth.Identity) (rules any, err error)
	// Version is that of the ACLs and tokens. CatchUp waits for what HeardVersion has got; see access.Guard.CatchUp.
	Version() uint64
	HeardVersion(version uint64)
	CatchUp() error
	// Rights returns a function that returns an error if the client may not do something; nil if every client may do everything. Only one goroutine at
	// a time may call it.
	Rights(id auth.Identity) Rights
	// LastingRights is Rights for the creator of a push consumer. They end with its token, and refusals are not audited.
	LastingRights(id auth.Identity) Rights
}

// Caller is a Node for one client. It authorizes each change, and writes it to the audit log. It is not safe for
// concurrent use.
type Caller interface {
	// CreateStream, UpdateStream and DeleteStream change a stream. They return when this node serves the change.
	CreateStream(ctx context.Context, spec catalog.StreamSpec) (*catalog.Stream, error)
	UpdateStream(ctx context.Context, name string, update catalog.StreamUpdate) (*catalog.Stream, error)
	DeleteStream(ctx context.Context, name string) error
	messages.Eraser
	// Reserve finds room in the client's quotas; see engine.Caller.Reserve.
	Reserve(ctx context.Context, l auth.Limit, name string) (made func(), err error)
	// Acted writes an act that the node does not see to the audit log.
	Acted(action auth.Action, resource, details string, err error)
	// ToStore returns the client's identity for a consumer that outlasts the connection.
	ToStore() auth.Identity
	// Sees returns a function that reports whether a list shows a stream to the client.
	Sees() func(*catalog.Stream) bool
}

// Rights decides what a client may do. resource is the name of a stream, or empty.
type Rights func(action auth.Action, resource string, subjects ...string) error

// Limits are the settings of a node that concern connections.
type Limits struct {
	Handshake time.Duration // for TLS and CONNECT
	Idle      time.Duration // a client may be silent for so long
	Frame     time.Duration // an operation may take so long to arrive
	Slow      time.Duration // a client may take so long to read 64 KiB
	Settle    time.Duration // a PING waits at most so long until what the client has sent before has taken effect
}

// Cause says why the node has closed a connection.
type Cause uint8

// The causes.
const (
	ClosedHandshake Cause = iota // the client did not say who it is in time
	ClosedIdle                   // it was silent for too long
	ClosedFrame                  // an operation took too long to arrive
	ClosedUnread                 // it does not read what it gets
)
