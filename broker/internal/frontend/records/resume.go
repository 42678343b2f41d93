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
//
// The check relies on a position's ValidTime: all records that the reader has read were stored by then. So a record
// below the position that was stored later is unread. LocalValidTime lowers that time if the position comes from
// another copy of the stream, to the moment at which the two copies diverged.

// How long the check of one partition may delay the other partitions.
const (
	checkWait     = time.Second      // at the start, when the partition may be down
	lateCheckWait = 10 * time.Second // later, when the partition has answered the subscription
)

// pendingChecks holds the saved positions of a reader that are not confirmed yet. Until a position is confirmed, it
// does not advance, and the reader gets no records of its partition. If a check moves a position back, the subscription
// is opened again.
type pendingChecks struct {
	mu          sync.Mutex
	unconfirmed map[partitionKey]*positionCheck
	interrupt   context.CancelCauseFunc // ends the current subscription; nil before the first
}

// positionCheck is the check of one saved position.
type positionCheck struct {
	saved       *logv1.Position
	firstUnread uint64 // below saved.Offset once the check has found unread records; guarded by pendingChecks.mu
	done        chan struct{}
}

// resume returns where a reader continues. For each saved position, it finds the stream, and starts a check with spawn
// if one is needed. It then waits up to checkWait for the results. In both switches, the first case that applies
// decides.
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
		case p.ValidTime == nil, p.Stream == "": // nothing but the ID identifies the stream, so keep the ID
		case byID != nil && byID.Name == p.Stream: // the ID and the name agree, so keep the ID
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
		case st == nil, // this node does not know the stream
			st.Deleted != 0,                        // the stream is deleted
			int(p.Partition) >= len(st.Partitions), // it lacks the partition
			!env.Overlaps(st, filter):              // its subjects do not match the filter
			// There is nothing to check now. But this node's catalog may be behind, or the stream may be undeleted, and
			// the reader would then get records. So leave the check to the Go client: its subscription checks each
			// position that has StreamCreated, once the stream is there (client/go/seen.go).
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
		case st.Mirror == nil:
			// This is the usual case. A mirror needs no check, because it has only the records of its source.
			p.Stream = st.Name
			p.ValidTime = s.LocalValidTime(p)
			p.StreamCreateTime = s.CreateTime(st.ID)
			if check := f.checks.add(p); check != nil {
				spawn(func() { check.run(ctx, c, filter, f) })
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
func (check *positionCheck) run(ctx context.Context, c *client.Client, filter string, f *feed) {
	p := check.saved
	first, err := c.FirstUnread(ctx, filter, p.Stream, p.Partition, p.Offset, p.ValidTime.AsTime())
	switch {
	case ctx.Err() != nil: // the call has ended
	case err != nil:
		f.end(wireError(err))
	default:
		f.checks.finish(check, first)
	}
}

// withSuccessors handles saved positions whose stream is gone from the catalog, while a new stream has its name. Unless
// the new stream has a position of its own, it gets offset 0. Without a position, the reader would begin where the
// request's start field says, for example at the end, and skip the records that the new stream already has. If that
// stream is a mirror of the old one, those include the records that the reader was about to read.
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
func (pc *pendingChecks) add(p *logv1.Position) *positionCheck {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	at := partitionKey{stream: p.StreamId, partition: p.Partition}
	if pc.unconfirmed == nil {
		pc.unconfirmed = make(map[partitionKey]*positionCheck)
	} else if pc.unconfirmed[at] != nil {
		return nil
	}
	pc.unconfirmed[at] = &positionCheck{saved: p, firstUnread: p.Offset, done: make(chan struct{})}
	return pc.unconfirmed[at]
}

// finish records the result of a check. The parameter first is the lowest offset that the reader has not read.
func (pc *pendingChecks) finish(check *positionCheck, first uint64) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	check.firstUnread = first
	if first == check.saved.Offset {
		delete(pc.unconfirmed, partitionKey{stream: check.saved.StreamId, partition: check.saved.Partition})
	} else if pc.interrupt != nil {
		// The position has to move back. The check stays in unconfirmed until applyResults has moved it.
		pc.interrupt(errReopen)
	}
	close(check.done)
}

// of returns the check of a partition, or nil if its position is confirmed.
func (pc *pendingChecks) of(at partitionKey) *positionCheck {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	return pc.unconfirmed[at]
}

// await waits for the check of a partition, and reports whether its position is confirmed.
func (pc *pendingChecks) await(ctx context.Context, at partitionKey) bool {
	check := pc.of(at)
	if check == nil {
		return true
	}
	select {
	case <-check.done:
	case <-ctx.Done():
	case <-time.After(lateCheckWait):
	}
	return pc.of(at) == nil
}

// beyondEnd reports whether err says that an unconfirmed position is beyond the end of its partition.
func (pc *pendingChecks) beyondEnd(err error) (at partitionKey, ok bool) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeOffsetRange && e.HasPartition {
		for at, check := range pc.unconfirmed {
			if e.Value < check.saved.Offset && e.Stream == check.saved.Stream && e.Partition == at.partition {
				return at, true
			}
		}
	}
	return at, false
}

// watch returns a context that ends with errReopen when a position has to move back.
func (pc *pendingChecks) watch(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	ctx, pc.interrupt = context.WithCancelCause(ctx)
	// A check may have ended before this subscription had a context to interrupt.
	for _, check := range pc.unconfirmed {
		if check.firstUnread < check.saved.Offset {
			pc.interrupt(errReopen)
		}
	}
	return ctx, pc.interrupt
}

// applyResults moves positions back as the checks have found, and tells the client of each move, as a Problem in the
// feed.
func (pc *pendingChecks) applyResults(positions []client.Position, f *feed) []client.Position {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	for i, p := range positions {
		if check := pc.unconfirmed[partitionKey{stream: p.StreamID, partition: p.Partition}]; check != nil {
			positions[i] = client.Position{
				Stream:    p.Stream,
				StreamID:  p.StreamID,
				Partition: p.Partition,
				Offset:    check.firstUnread,
			}
		}
	}
	for at, check := range pc.unconfirmed {
		if check.firstUnread < check.saved.Offset {
			delete(pc.unconfirmed, at)
			about := wire.About{Stream: check.saved.Stream, Partition: at.partition, HasPartition: true}
			f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{
				Code:  wire.CodeOffsetRange,
				About: about,
				Value: check.firstUnread,
				Message: fmt.Sprintf(
					"stream %s was restored from a copy that ends before offset %d of partition %d: reading continues with the new records, at offset %d",
					check.saved.Stream, check.saved.Offset, at.partition, check.firstUnread),
			})})
		}
	}
	return positions
}
