package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/network/localname"
	"github.com/tidewire/tidewire/proto/wire"
)

// Option changes a setting of the client that Connect makes.
type Option func(*config)

// DialFunc opens a byte stream to a node.
type DialFunc func(ctx context.Context, address string) (net.Conn, error)

// State says what happened to the connection to the cluster.
type State int

// The states that the callback of WithStateFunc receives.
const (
	Connected State = iota + 1 // the first connection
	// Disconnected: the connection was lost, or the node is stopping; the error says why. The client reconnects by itself.
	Disconnected
	Reconnected // to the same node or another node of the cluster
	Closed      // Close was called; this is the last call of the callback
)

// String returns the name of the state in lower case.
func (s State) String() string {
	switch s {
	case Connected:
		return "connected"
	case Disconnected:
		return "disconnected"
	case Reconnected:
		return "reconnected"
	case Closed:
		return "closed"
	}
	return fmt.Sprintf("state(%d)", int(s))
}

type config struct {
	name            string
	zone            string
	localReads      bool
	idempotent      bool
	failFast        bool
	compress        bool
	maxInFlight     int
	inFlightBatches int
	maxBatchBytes   int
	maxBatchRecords int
	dial            DialFunc
	certificates    *string // WithCertificates
	ca              *string // WithCA
	token           *string // WithToken
	tokenSource     *func(context.Context) (string, error)
	tls             *tls.Config // WithTLS
	ownTLS          bool        // WithTLS was given
	dialTimeout     time.Duration
	backoffMin      time.Duration
	backoffMax      time.Duration
	closeTimeout    time.Duration
	logger          *slog.Logger
	state           func(State, error)
	acked           func(AckedBatch)
	contextHeaders  func(context.Context) []Header
}

func defaults() config {
	return config{
		idempotent:      true,
		maxInFlight:     64 << 20,
		inFlightBatches: wire.MaxInFlightBatches,
		maxBatchBytes:   256 << 10,
		maxBatchRecords: 1<<16 - 1,
		dial:            localname.Dial,
		dialTimeout:     5 * time.Second,
		backoffMin:      20 * time.Millisecond,
		backoffMax:      2 * time.Second,
		closeTimeout:    5 * time.Second,
		logger:          slog.New(slog.DiscardHandler),
	}
}

// validate reports every bad value at once.
func (c *config) validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("tidewire: "+format, args...))
		}
	}
	check(len(c.name) <= 200, "WithName: %d bytes, limit 200", len(c.name))
	check(c.maxInFlight > 0, "WithMaxInFlight: %d bytes is not above 0", c.maxInFlight)
	check(c.inFlightBatches > 0, "WithMaxInFlightBatches: %d is not above 0", c.inFlightBatches)
	check(c.maxBatchBytes >= wire.MinBatch && c.maxBatchBytes <= wire.MaxBatch,
		"WithMaxBatchBytes: %d is outside %d..%d", c.maxBatchBytes, wire.MinBatch, wire.MaxBatch)
	check(c.maxBatchRecords >= 1 && c.maxBatchRecords <= 1<<16-1, "WithMaxBatchRecords: %d is outside 1..65535",
		c.maxBatchRecords)
	check(c.dial != nil, "WithDialer: nil")
	check(c.logger != nil, "WithLogger: nil")
	check(c.dialTimeout > 0, "WithDialTimeout: %v is not above 0", c.dialTimeout)
	check(c.backoffMin > 0 && c.backoffMin <= c.backoffMax, "WithBackoff: min %v must be above 0 and at most max %v",
		c.backoffMin, c.backoffMax)
	check(c.closeTimeout >= 0, "WithCloseTimeout: %v is below 0", c.closeTimeout)
	return errors.Join(errs...)
}

// WithName sets the name of the application in the logs of the nodes. It has at most 200 bytes.
func WithName(name string) Option { return func(c *config) { c.name = name } }

// WithoutIdempotence makes the client publish without a producer id. Nodes then cannot
// recognise a batch that the client sends again. So if a connection is lost, the records
// in flight fail with ErrUnknownOutcome: sending them again could store them twice.
//
// The order of records can change as well. If a node refuses a batch for the moment, for
// example because it is overloaded, the client sends this batch again after later batches
// that the node has accepted. To keep the order, also use WithMaxInFlightBatches(1).
func WithoutIdempotence() Option { return func(c *config) { c.idempotent = false } }

// WithFailFast makes publishes and requests fail if nodes refuse them for over a second because of a full disk.
// Later records may still be stored. By default the client keeps its records, and retries until there is room.
func WithFailFast(on bool) Option { return func(c *config) { c.failFast = on } }

// WithCompression compresses batches with zstd, except those that would
// become longer. Batches stay compressed on disk and on the way to consumers.
func WithCompression() Option { return func(c *config) { c.compress = true } }

// WithMaxInFlight limits the bytes of records that are not yet acknowledged. At the limit, Publish and
// PublishAsync wait. Default 64 MiB. A small limit reduces throughput, a large one uses more memory.
// If the client has a quota, the limit is at most what that lets it publish in half a second.
// The last eighth is for partitions that take records and have few waiting, so a stream that is down holds up no other.
func WithMaxInFlight(bytes int) Option { return func(c *config) { c.maxInFlight = bytes } }

// WithMaxInFlightBatches limits the batches that are sent to one partition and not yet acknowledged. The node
// has a limit too, and the lower limit applies. Default 256. With 1, the client sends one batch after the other.
func WithMaxInFlightBatches(n int) Option { return func(c *config) { c.inFlightBatches = n } }

// WithMaxBatchBytes limits the size of a batch before compression. A single record may be larger, up to the limit
// of the node. Default 256 KiB, at most 1 MiB. Larger batches compress better. Smaller batches need more frames.
func WithMaxBatchBytes(n int) Option { return func(c *config) { c.maxBatchBytes = n } }

// WithMaxBatchRecords limits the number of records in a batch. Default 65535, which
// is also the maximum. With 1, the client sends each record in a frame of its own.
func WithMaxBatchRecords(n int) Option { return func(c *config) { c.maxBatchRecords = n } }

// WithDialer replaces the TCP dial, for example to use a tunnel. The context that dial receives carries the timeout. With
// certificates, a CA, a token or WithTLS, the client begins TLS on the connection that dial returns.
func WithDialer(dial DialFunc) Option { return func(c *config) { c.dial = dial } }

// WithDialTimeout limits the time of one attempt to connect to one address, including the handshake. Default 5
// s. If a node does not answer within a second, the client tries the other nodes while this attempt continues.
func WithDialTimeout(d time.Duration) Option { return func(c *config) { c.dialTimeout = d } }

// WithBackoff sets the wait between attempts, for example to reconnect. The first wait is at most min. The limit then
// doubles each time, up to max. Each wait is random, so that clients do not all return at the same time. Default 20 ms
// and 2 s.
func WithBackoff(min, max time.Duration) Option {
	return func(c *config) { c.backoffMin, c.backoffMax = min, max }
}

// WithCloseTimeout limits how long Close waits for unacknowledged records, and for the nodes when it leaves a consumer
// or queue. Default 5 s.
func WithCloseTimeout(d time.Duration) Option { return func(c *config) { c.closeTimeout = d } }

// WithLogger makes the client log the failures that it handles by itself. By default it logs nothing.
func WithLogger(l *slog.Logger) Option { return func(c *config) { c.logger = l } }

// WithStateFunc makes the client call f when its connection to the cluster changes, one call after the
// other. f must not block. The client makes no call for its connections to the leaders of partitions.
func WithStateFunc(f func(s State, err error)) Option { return func(c *config) { c.state = f } }

// SubscribeOption is an option of Subscribe: FromFirst, FromNext, FromPositions, Window and others.
type SubscribeOption interface{ subscribe(*subscribeConfig) }

// FetchOption is an option of Fetch: FromOffset, MaxBytes, MaxWait and others.
type FetchOption interface{ fetch(*fetchConfig) }

type subscribeConfig struct {
	start     *wire.Start // nil: there is no From option
	positions []Position
	saved     bool // FromPositions was given, perhaps with an empty list
	window    int
	fixed     bool // Window was given
	lent      bool
	atLeader  bool
	bucket    bool // wire.Subscribe.Bucket
}

type fetchConfig struct {
	tombstones *TombstoneCheck // nil: none
	bucket     bool
	start      wire.Start
	maxBytes   int
	maxWait    time.Duration
	read       wire.Read
	min        uint64
	filter     string
	newest     bool
}

// Start says where reading begins. It is an option of both Subscribe and Fetch.
type Start struct {
	at wire.Start // for FromLast, Value is the number of records; the client never sends this to a node
}

func (s Start) subscribe(c *subscribeConfig) { c.start = &s.at }
func (s Start) fetch(c *fetchConfig)         { c.start = s.at }

// FromFirst begins at the oldest record that is still stored.
func FromFirst() Start { return Start{wire.Start{From: wire.FromFirst}} }

// FromLast begins at the last record. It is the same as FromLastN(1).
func FromLast() Start { return FromLastN(1) }

// FromLastN begins with the last n records of each partition. A subscription counts only
// records that match its filter. If there are fewer than n, reading begins with the first
// of them. If there are none, or if n is below 1, FromLastN is the same as FromNext. But if there are fewer than n and
// earlier records are lost, reading begins with ErrDataLoss.
//
// To find these records, Subscribe reads each partition backwards before it returns. This takes a moment if the records
// are near the end. If a partition has fewer than n, Subscribe reads all of it: five million small records take two or
// three seconds.
func FromLastN(n int) Start {
	if n < 1 {
		return FromNext()
	}
	return Start{wire.Start{From: wire.FromLast, Value: uint64(n)}}
}

// FromNext begins with the records that are published after the call. This is the default of Subscribe.
func FromNext() Start { return Start{wire.Start{From: wire.FromNext}} }

// FromOffset begins at an offset. For a subscription, the filter must then match exactly one partition.
func FromOffset(offset uint64) Start {
	return Start{wire.Start{From: wire.FromOffset, Value: offset}}
}

// FromTime begins with the first record that the broker received at t or later.
func FromTime(t time.Time) Start {
	return Start{wire.Start{From: wire.FromTime, Value: uint64(max(0, t.UnixMilli()))}}
}

type subscribeFunc func(*subscribeConfig)

func (f subscribeFunc) subscribe(c *subscribeConfig) { f(c) }

// FromPositions continues exactly where an earlier subscription was when it returned these
// Positions. Another From option says where to begin in partitions that are not in the list. It
// may stand before or after this one. Without it, those partitions begin at their first record.
//
//	client.FromPositions(saved), client.FromNext() // the first run begins with new records, later runs continue
//
// If a stream was restored from a backup or an older copy, it may have other records at these offsets than the
// application had. Subscribe then returns ErrOtherRecords, whose Value is the offset from which on all records are new
// to the application. If a restored stream has another number, but the records that the application had, the
// application continues there. Any other new stream with the name begins at its first record. Subscribe waits for
// the partitions to answer this check, until its context ends.
func FromPositions(positions []Position) SubscribeOption {
	return subscribeFunc(func(c *subscribeConfig) {
		c.positions = slices.Clone(positions)
		c.saved = true
	})
}

// Window limits how many bytes the nodes may send before the application has consumed them. Default 4 MiB, or the
// node's limit if that is lower. If several nodes serve the subscription, they share the window. When another node
// joins them, up to twice as much may arrive for a moment.
//
// Without this option, the window grows up to 16 MiB while the round trip to the node limits the reader.
//
// Consumer groups and queues have Prefetch. After a type assertion, the result works as that option too.
func Window(bytes int) SubscribeOption { return windowOption(bytes) }

type windowOption int

func (w windowOption) subscribe(c *subscribeConfig) {
	c.window = int(w)
	c.fixed = true
}

func (w windowOption) consumer(c *consumeConfig) {
	c.window = int(w)
	c.fixedWindow = true
}

func (w windowOption) queue(c *consumeConfig) { w.consumer(c) }

// LentRecords makes records valid only until the next iteration, or until the function given to Each returns. After
// that, the client overwrites Key, Value and the values of headers. To keep a record, use Record.Clone. The client then
// reuses its memory instead of leaving it to the garbage collector. An application that does little with millions of
// small records a second reads them three times as fast.
func LentRecords() SubscribeOption {
	return subscribeFunc(func(c *subscribeConfig) { c.lent = true })
}

// AtLeader makes a subscription read each partition at its leader, which has a new record one message earlier than a
// follower. Use it for the lowest latency. By default a subscription prefers followers, and leaves the leader to the
// publishers.
//
// After an election, the next records make the subscription move to the new leader. It reads at a follower until then,
// and while it cannot reach the leader. Each record still comes once and in order.
//
// If different nodes lead the partitions, one of these nodes also sends the partitions that it follows. The client
// drops these copies, but they use the network, and an error about missing records can come twice.
func AtLeader() SubscribeOption {
	return subscribeFunc(func(c *subscribeConfig) { c.atLeader = true })
}

type fetchFunc func(*fetchConfig)

func (f fetchFunc) fetch(c *fetchConfig) { f(c) }

// Matching makes Fetch return only records whose subject matches filter, for example "orders.eu.>". With it, an
// application needs the permission to read only those subjects, and not all of the stream.
func Matching(filter string) FetchOption {
	return fetchFunc(func(c *fetchConfig) { c.filter = filter })
}

// NewestOfKeys makes Fetch return only the newest record of each key, which may be a deletion. It leaves out keys whose
// value has expired. With it, an application can read a large KV bucket in pages. It needs a stream with KeepLatest,
// Matching, and FromFirst or FromOffset.
func NewestOfKeys() FetchOption { return fetchFunc(func(c *fetchConfig) { c.newest = true }) }

// WholeBucket makes NewestOfKeys return the same keys as KV.Keys: also those under the other subjects of the stream that
// the application may read. Give the name of the bucket to Matching.
func WholeBucket() FetchOption { return fetchFunc(func(c *fetchConfig) { c.bucket = true }) }

// MaxBytes limits the size of the batches that one Fetch returns.
// Fetch returns at least one batch if there is any. Default 1 MiB.
// Over a long round trip, a higher limit reads faster: one Fetch returns up to about 16 MiB.
func MaxBytes(n int) FetchOption { return fetchFunc(func(c *fetchConfig) { c.maxBytes = n }) }

// MaxWait sets how long the node waits for a first record if there is none. Default 0: the node answers at once.
func MaxWait(d time.Duration) FetchOption { return fetchFunc(func(c *fetchConfig) { c.maxWait = d }) }

// ReadYourWrites makes Fetch read from a replica only when that replica has the record of ack, which must be of the
// same partition. So the application sees a record that was just published, whichever node answers. This is needed only
// for the acks of other clients: Fetch always sees the records that its own client has published.
func ReadYourWrites(ack Ack) FetchOption {
	return fetchFunc(func(c *fetchConfig) {
		c.read = wire.ReadMinOffset
		c.min = ack.Offset
	})
}

// Linearizable makes Fetch see every record that was acknowledged to any
// client before the call. In a cluster this costs a round trip between nodes.
func Linearizable() FetchOption {
	return fetchFunc(func(c *fetchConfig) {
		c.read = wire.ReadLinearizable
		c.min = 0
	})
}
