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

// How long the check of one partition may delay the other partitions.
const (
	checkWait     = time.Second      // at the start, when it may be down
	lateCheckWait = 10 * time.Second // after it has answered the subscription
)

// checks holds the saved positions of a reader that are not confirmed yet. A check calls FirstUnread, to learn whether
// a restore has put unread records below the position (restored.go). Until then, the position does not move, and the
// reader gets no records of its partition. If a check moves a position back, the reader subscribes again.
type checks struct {
	mu        sync.Mutex
	open      map[partitionKey]*check
	interrupt context.CancelCauseFunc // ends the current subscription; nil before the first
}

// check is the pending check of one saved position.
type check struct {
	saved *logv1.Position
	first uint64 // below saved.Offset once the check has found unread records; guarded by checks.mu
	done  chan struct{}
}

// resume returns where a reader continues, and starts the checks of its positions.
func (s *Service) resume(
	ctx context.Context, c *client.Client, filter string, saved []*logv1.Position, f *feed, spawn func(func()),
) ([]client.Position, error) {
	out := make([]client.Position, 0, len(saved))
	state := s.state()
	for _, p := range saved {
		p = proto.CloneOf(p)
		st := state.Streams[p.StreamId]
		named := state.Stream(p.Stream)
		switch {
		case p.StreamId == 0:
			found, err := c.Stream(ctx, p.Stream)
			if err != nil {
				return nil, calls.InField("positions", wireError(err))
			}
			p.StreamId = found.ID
		case p.ValidTime == nil, p.Stream == "", st != nil && st.Name == p.Stream:
		case named != nil && (st != nil || p.StreamId >= state.NextStream): // a mirror's cluster has other stream ids
			p.StreamId = named.ID
		case st != nil:
			continue
		}
		out = append(out, client.Position{Stream: p.Stream, StreamID: p.StreamId, Partition: p.Partition, Offset: p.Offset})
		switch st := state.Streams[p.StreamId]; {
		case p.ValidTime == nil, p.Offset == 0:
		case st == nil, st.Deleted != 0, int(p.Partition) >= len(st.Partitions), !env.Overlaps(st, filter):
			// This node may lag, or the stream may return. The subscription then checks the position.
			out[len(out)-1].StreamCreated = p.StreamCreateTime.AsTime().UnixMilli()
		case st.FromBackup() && st.Created >= s.ValidHere(p).AsTime().UnixMilli():
			return nil, &wire.Error{
				Code:       wire.CodeOverloaded,
				Bits:       wire.ErrorRetriable,
				RetryAfter: time.Second,
				Message:    "stream " + st.Name + " is being restored from a backup: try again",
			}
		case st.Mirror == nil: // a mirror has only the records of its source
			p.Stream = st.Name
			p.ValidTime = s.ValidHere(p)
			p.StreamCreateTime = s.CreateTime(st.ID)
			if k := f.checks.add(p); k != nil {
				spawn(func() {
					first, err := c.FirstUnread(ctx, filter, p.Stream, p.Partition, p.Offset, p.ValidTime.AsTime())
					switch {
					case ctx.Err() != nil:
					case err != nil:
						f.end(wireError(err))
					default:
						f.checks.end(k, first)
					}
				})
			}
		}
	}
	waiting, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	for _, p := range out {
		f.checks.await(waiting, partitionKey{stream: p.StreamID, partition: p.Partition})
	}
	return f.checks.apply(out, f), nil
}

// withSuccessors adds offset 0 for each saved position whose stream is purged, if another stream has its name and no
// position. That stream may be a mirror, so the start of the request must not skip its records.
func withSuccessors(state *catalog.State, saved []*logv1.Position, positions []client.Position) []client.Position {
	has := make(map[uint64]bool)
	for _, p := range positions {
		has[p.StreamID] = true
	}
	for _, p := range saved {
		st := state.Stream(p.Stream)
		if p.ValidTime != nil && state.Streams[p.StreamId] == nil && st != nil && !has[st.ID] &&
			int(p.Partition) < len(st.Partitions) {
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
	if c.open == nil {
		c.open = make(map[partitionKey]*check)
	} else if c.open[at] != nil {
		return nil
	}
	c.open[at] = &check{saved: p, first: p.Offset, done: make(chan struct{})}
	return c.open[at]
}

// end records the result of a check: first is the first offset that the reader has not read.
func (c *checks) end(k *check, first uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k.first = first
	if first == k.saved.Offset {
		delete(c.open, partitionKey{stream: k.saved.StreamId, partition: k.saved.Partition})
	} else if c.interrupt != nil {
		c.interrupt(errYield)
	}
	close(k.done)
}

// of returns the check of a partition, or nil if its position is confirmed.
func (c *checks) of(at partitionKey) *check {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open[at]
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
		for at, k := range c.open {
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
	for _, k := range c.open {
		if k.first < k.saved.Offset {
			c.interrupt(errYield)
		}
	}
	return ctx, c.interrupt
}

// apply moves positions back as the checks have found, and adds a problem to f for each.
func (c *checks) apply(positions []client.Position, f *feed) []client.Position {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range positions {
		if k := c.open[partitionKey{stream: p.StreamID, partition: p.Partition}]; k != nil {
			positions[i] = client.Position{Stream: p.Stream, StreamID: p.StreamID, Partition: p.Partition, Offset: k.first}
		}
	}
	for at, k := range c.open {
		if k.first < k.saved.Offset {
			delete(c.open, at)
			about := wire.About{Stream: k.saved.Stream, Partition: at.partition, HasPartition: true}
			f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{
				Code:  wire.CodeOffsetRange,
				About: about,
				Value: k.first,
				Message: fmt.Sprintf(
					"stream %s was restored from a copy that ends before offset %d of partition %d: reading continues with the new records, at offset %d",
					k.saved.Stream, k.saved.Offset, at.partition, k.first),
			})})
		}
	}
	return positions
}
