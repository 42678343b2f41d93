package client

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
)

// from returns where to begin in partitions without a saved position.
func (c *subscribeConfig) from() wire.Start {
	switch {
	case c.start != nil:
		return *c.start
	case c.saved:
		return wire.Start{From: wire.FromFirst}
	}
	return wire.Start{From: wire.FromNext}
}

// continues reports whether the application continues earlier reading: it gives saved positions, or an offset above 0.
func (c *subscribeConfig) continues() bool {
	return len(c.positions) > 0 || continuesAt(c.from())
}

// startPoint is the offset at which a subscription begins in one partition.
type startPoint struct {
	key    partitionKey
	stream string
	info   wire.PartitionInfo
	offset uint64
}

// startAt sets the offset at which the subscription begins in a partition.
func (s *Subscription) startAt(key partitionKey, stream string, offset uint64) *position {
	s.received[key] = offset
	return s.positions.add(key, stream, offset)
}

// resolveStart finds the offset at which to begin in each existing partition. It runs only once, and after a lost
// connection the subscription uses these offsets. Sending the start again would be wrong: "next", "last" or a time
// would mean another record by then, and a given offset is meant only for the one partition that exists now. Partitions
// that are created later are read from their first record.
func (s *Subscription) resolveStart(ctx context.Context) error {
	top, err := s.c.describe(ctx, wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
	anyAnswerSuffices := top != nil && s.start.From == wire.FromFirst // FromFirst needs no answers from the leaders
	switch {
	case errors.Is(err, ErrUnknownStream):
		top = new(wire.Topology) // no stream matches yet
	case err != nil && !anyAnswerSuffices:
		return err
	}
	var begin []startPoint // for the partitions without a saved position
	partitions := 0
	for i := range top.Streams {
		info := &top.Streams[i]
		if info.Bits&wire.StreamDeleted != 0 {
			continue
		}
		partitions += len(info.Partitions)
		for n, p := range info.Partitions {
			key := partitionKey{info.ID, uint32(n)}
			if _, saved := s.received[key]; !saved {
				begin = append(begin, startPoint{key: key, stream: info.Name, info: p})
			}
		}
	}
	if s.start.From == wire.FromOffset && partitions > 1 && len(begin) > 0 {
		return nil // an offset is for one partition only, so the node refuses the subscription
	}
	err = inParallel(ctx, len(begin), func(ctx context.Context, i int) error { return s.findStart(ctx, &begin[i]) })
	if err != nil {
		return err
	}
	for _, at := range begin {
		if s.start.From == wire.FromFirst {
			// Unlike startAt, leave s.received unset, so that SUBSCRIBE names no offset and the node begins at its log
			// start. Retention may have moved that past at.offset, and the records in between must not count as missed.
			s.positions.add(at.key, at.stream, at.offset)
		} else {
			s.startAt(at.key, at.stream, at.offset)
		}
	}
	for _, info := range top.Streams {
		for n, p := range info.Partitions {
			if pos := s.positions.get(partitionKey{info.ID, uint32(n)}); pos != nil {
				pos.noteEnd(p)
			}
		}
	}
	// From here on, start applies only to partitions that are created later.
	s.start = wire.Start{From: wire.FromFirst}
	return nil
}

// parallelRequests is how many partitions the client asks about at the same time.
const parallelRequests = 16

// inParallel calls f for 0 to n-1, several at a time. It stops at the first error and returns it.
func inParallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var asked sync.WaitGroup
	slots := make(chan struct{}, parallelRequests)
	for i := range n {
		slots <- struct{}{}
		asked.Go(func() {
			defer func() { <-slots }()
			if err := f(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	asked.Wait()
	return context.Cause(ctx)
}

// findStart finds the offset of one startPoint.
func (s *Subscription) findStart(ctx context.Context, at *startPoint) error {
	p := &at.info
	switch {
	case s.start.From == wire.FromFirst, slices.Contains(s.successors, at.key):
		// A successor is a partition of a new stream that has the name of one in a saved position. All of it is unread.
		at.offset = p.Start
		return nil
	case s.start.From == wire.FromOffset:
		at.offset = s.start.Value
		return nil
	case p.Leader == 0: // only a leader knows where the partition ends
		return notServed(at.stream, at.key.partition)
	}
	at.offset = p.HighWatermark
	st := s.c.topology.byID(at.key.stream)
	if s.start.From == wire.FromNext || st == nil { // nil: deleted meanwhile
		return nil
	}
	var offset uint64
	var err error
	if s.start.From == wire.FromTime {
		offset, err = s.c.offsetSince(ctx, st, at.key.partition, s.filter, s.start)
	} else {
		offset, err = s.c.startOfLast(ctx, st, at.key.partition, s.filter, s.start.Value, p.Start, p.HighWatermark)
	}
	switch {
	case errors.Is(err, ErrUnknownStream):
		return nil
	case err == nil:
		at.offset = offset
	}
	return err
}

// offsetSince returns the offset of the first record that the broker received at time t or later, or of the first such
// record that matches filter.
func (c *Client) offsetSince(
	ctx context.Context, st *stream, partition uint32, filter string, t wire.Start,
) (uint64, error) {
	got, err := c.read(ctx, st, &wire.Fetch{Stream: st.id, Partition: partition, Start: t, MaxBytes: 1, Filter: filter})
	if err != nil {
		return 0, err
	}
	return got.First, nil
}
