package link

import (
	"context"
	"sync/atomic"
	"time"
)

// A shared client is a Go client inside a node that publishes for many NATS, gRPC or HTTP callers. If a partition
// stalls, the client holds their records in the node's memory. The types here let the node limit that.

// HoldTime is the least time for which a shared client keeps a record for a stalled partition. After that, it drops
// the record if its Publisher has left, or if the node has no memory to spare.
const HoldTime = 30 * time.Second

// Shared marks a Go client that runs inside a node and publishes for many independent callers. Its callbacks connect
// the client to the node.
type Shared struct {
	// Dropped counts the records that the client gives up after HoldTime. It must not block, and may be nil.
	Dropped func(stream uint64, records int, why string)
	// LockedOut is called when no node accepts the client any more. It must not block, and may be nil.
	LockedOut func()
	// RateLimit returns the rate limit of a stream in bytes a second, or 0. It must not block, and may be nil.
	RateLimit func(stream uint64) uint64
}

type sharedKey struct{}

// WithShared returns a context for Connect.
func WithShared(ctx context.Context, s *Shared) context.Context {
	return context.WithValue(ctx, sharedKey{}, s)
}

// SharedOf returns the argument of WithShared, or nil.
func SharedOf(ctx context.Context) *Shared {
	s, _ := ctx.Value(sharedKey{}).(*Shared)
	return s
}

// Publisher is a connection or a call for which a shared client publishes.
type Publisher struct {
	// Enter is called with the partition of each record, and may delay the record briefly or refuse it. It may be nil.
	Enter func(stream string, partition uint32) error
	// HasRoom reports whether the node can spare memory for the records of stalled partitions. It must not block.
	HasRoom func() bool
	// Patience is how long a record for a stalled partition waits for memory. After that, the record is refused.
	Patience time.Duration
	// End ends a call whose accepted records still have no room after Patience. It must not block, and may be nil.
	End func(cause error)
	// Left is set when nobody waits for the answers any more.
	Left atomic.Bool
}

type publisherKey struct{}

// WithPublisher returns a context for the calls that publish.
func WithPublisher(ctx context.Context, p *Publisher) context.Context {
	return context.WithValue(ctx, publisherKey{}, p)
}

// PublisherOf returns the argument of WithPublisher, or nil.
func PublisherOf(ctx context.Context) *Publisher {
	p, _ := ctx.Value(publisherKey{}).(*Publisher)
	return p
}

// DiskRecheck is how long nodes may still report a full disk after space was freed. A client that does not wait for space
// repeats its request for that long.
const DiskRecheck = 1750 * time.Millisecond
