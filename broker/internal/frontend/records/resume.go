package records

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file lets a reader continue at positions that it has saved. Meanwhile a stream may have been restored from an
// older copy, and have reused offsets below a saved position for new records (restored.go). So the node checks each
// position in the background, and moves it back if the reader would skip such records.

// How long the check of one partition may delay the other partitions.
const (
	checkWait     = time.Second      // at the start, when the partition may be down
	lateCheckWait = 10 * time.Second // later, when the partition has answered the subscription
)

// checks holds the saved positions of a reader that are not confirmed yet. Until a position is confirmed, it does not
// advance, and the reader gets no records of its partition. If a check moves a position back, the subscription is opened
// again.
type checks struct {
	mu          sync.Mutex
	unconfirmed map[partitionKey]*check
	interrupt   context.CancelCauseFunc // ends the current subscription; nil before the first
}

// check is the pending check of one saved position.
type check struct {
	saved       *logv1.Position
	firstUnread uint64 // below saved.Offset once the check has found unread records; guarded by checks.mu
	done        chan struct{}
}

// resume returns where a reader continues, and starts the checks of its positions.
func (s *Service) resume(
	ctx context.Context, c *client.Client, filter string, saved []*logv1.Position, f *feed, spawn func(func()),
) ([]client.Position, error) {
	out := make([]client.Position, 0, len(saved))
	state := s.state()
	for _, p := range saved {
		p = proto.CloneOf(p)

		// Find the stream's ID in this cluster. The position may come from a mirror's cluster, which has other IDs.
		byID := state.Streams[p.StreamId]
		byName := state.Stream(p.Stream)
		switch {
		case p.StreamId == 0: // the position has only a name
			found, err := c.Stream(ctx, p.Stream)
			if err != nil {
				return nil, calls.InField("positions", wireError(err))
			}
			p.StreamId = found.ID
		case p.ValidTime == nil, p.Stream == "": // nothing but the ID identifies the stream
		case byID != nil && byID.Name == p.Stream: // the ID is right
		case byName != nil && (byID != nil || p.StreamId >= state.NextStream):
			// Here the ID belongs to another stream, or has not been assigned. So it comes from another cluster, and
			// the name decides.
			p.StreamId = byName.ID
		case byID != nil:
			// The ID belongs to another stream here, and no stream has the name. The position is dropped.
			continue
		}
		out = append(out, client.Position{Stream: p.Stream, StreamID: p.StreamId, Partition: p.Partition, Offset: p.Offset})

		// Check the position against a restore.
		switch st := state.Streams[p.StreamId]; {
		case p.ValidTime == nil, p.Offset == 0:
			// A position without a time cannot be checked, and one at offset 0 skips nothing.
		case st == nil, st.Deleted != 0, int(p.Partition) >= len(st.Partitions), !env.Overlaps(st, filter):
			// This node may lag, or the stream may return. The subscription then checks the position.
			out[len(out)-1].StreamCreated = p.StreamCreateTime.AsTime().UnixMilli()
		case st.FromBackup() && st.Created >= s.LocalValidTime(p).AsTime().UnixMilli():
			// The position is older than a restore that is still running. It can be checked only when the restore has
			// ended.
			return nil, &wire.Error{
				Code:       wire.CodeOverloaded,
				Bits:       wire.ErrorRetriable,
				RetryAfter: time.Second,
				Message:    "stream " + st.Name + " is being restored from a backup: try again",
			}
		case st.Mirror == nil: // a mirror needs no check, because it has only the records of its source
			p.Stream = st.Name
			p.ValidTime = s.LocalValidTime(p)
			p.StreamCreateTime = s.CreateTime(st.ID)
			if k := f.checks.add(p); k != nil {
				spawn(func() { k.run(ctx, c, filter, f) })
			}
		}
	}
	// Most checks end quickly. Waiting for them briefly spares opening the subscription twice.
	waiting, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	for _, p := range out {
		f.checks.await(waiting, partitionKey{stream: p.StreamID, partition: p.Partition})
	}
	return f.checks.applyResults(out, f), nil
}

// run asks the cluster for the first record that the reader has not read, and stores the result in f.checks. An error
// ends the feed.
func (k *check) run(ctx context.Context, c *client.Client, filter string, f *feed) {
	p := k.saved
	first, err := c.FirstUnread(ctx, filter, p.Stream, p.Partition, p.Offset, p.ValidTime.AsTime())
	switch {
	case ctx.Err() != nil: // the call has ended
	case err != nil:
		f.end(wireError(err))
	default:
		f.checks.finish(k, first)
	}
}

// withSuccessors handles saved positions whose stream is gone from the catalog, while a new stream has its name. Unless
// the new stream has a position of its own, it gets offset 0. Otherwise it would begin where the request's start field
// says, and that could skip its records, although it may be a mirror.
func withSuccessors(state *catalog.State, saved []*logv1.Position, positions []client.Position) []client.Position {
	hasPosition := make(map[uint64]bool)
	for _, p := range positions {
		hasPosition[p.StreamID] = true
	}
	for _, p := range saved {
		st := state.Stream(p.Stream)
		replaced := p.ValidTime != nil && state.Streams[p.StreamId] == nil && st != nil
		if replaced && !hasPosition[st.ID] && int(p.Partition) < len(st.Partitions) {
			positions = append(positions, client.Position{Stream: st.Name, StreamID: st.ID, Partition: p.Partition})
		}
	}
	return positions
}

// add registers a check for a position. It returns nil if the partition already has one.
func (c *checks) add(p *logv1.Position) *check {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := partitionKey{stream: p.StreamId, partition: p.Partition}
	if c.unconfirmed == nil {
		c.unconfirmed = make(map[partitionKey]*check)
	} else if c.unconfirmed[at] != nil {
		return nil
	}
	c.unconfirmed[at] = &check{saved: p, firstUnread: p.Offset, done: make(chan struct{})}
	return c.unconfirmed[at]
}

// finish records the result of a check. The parameter first is the lowest offset that the reader has not read.
func (c *checks) finish(k *check, first uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k.firstUnread = first
	if first == k.saved.Offset {
		delete(c.unconfirmed, partitionKey{stream: k.saved.StreamId, partition: k.saved.Partition})
	} else if c.interrupt != nil {
		// The position has to move back. The check stays in unconfirmed until applyResults has moved it.
		c.interrupt(errYield)
	}
	close(k.done)
}

// of returns the check of a partition, or nil if its position is confirmed.
func (c *checks) of(at partitionKey) *check {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unconfirmed[at]
}

// await waits for the check of a partition, and reports whether its position is confirmed.
func (c *checks) await(ctx context.Context, at partitionKey) bool {
	k := c.of(at)
	if k == nil {
		return true
	}
	select {
	case <-k.done:
	case <-ctx.Done():
	case <-time.After(lateCheckWait):
	}
	return c.of(at) == nil
}

// beyondEnd reports whether err says that an unconfirmed position is beyond the end of its partition.
func (c *checks) beyondEnd(err error) (at partitionKey, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeOffsetRange && e.HasPartition {
		for at, k := range c.unconfirmed {
			if e.Value < k.saved.Offset && e.Stream == k.saved.Stream && e.Partition == at.partition {
				return at, true
			}
		}
	}
	return at, false
}

// watch returns a context that ends with errYield when a position has to move back.
func (c *checks) watch(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, c.interrupt = context.WithCancelCause(ctx)
	// A check may have ended before this subscription had a context to interrupt.
	for _, k := range c.unconfirmed {
		if k.firstUnread < k.saved.Offset {
			c.interrupt(errYield)
		}
	}
	return ctx, c.interrupt
}

// applyResults moves positions back as the checks have found, and tells the client of each move, as a Problem in the
// feed.
func (c *checks) applyResults(positions []client.Position, f *feed) []client.Position {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range positions {
		if k := c.unconfirmed[partitionKey{stream: p.StreamID, partition: p.Partition}]; k != nil {
			positions[i] = client.Position{
				Stream:    p.Stream,
				StreamID:  p.StreamID,
				Partition: p.Partition,
				Offset:    k.firstUnread,
			}
		}
	}
	for at, k := range c.unconfirmed {
		if k.firstUnread < k.saved.Offset {
			delete(c.unconfirmed, at)
			about := wire.About{Stream: k.saved.Stream, Partition: at.partition, HasPartition: true}
			f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{
				Code:  wire.CodeOffsetRange,
				About: about,
				Value: k.firstUnread,
				Message: fmt.Sprintf(
					"stream %s was restored from a copy that ends before offset %d of partition %d: reading continues with the new records, at offset %d",
					k.saved.Stream, k.saved.Offset, at.partition, k.firstUnread),
			})})
		}
	}
	return positions
}
