package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/internal/offsets"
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

// startPoint is the offset at which a subscription begins in one partition.
type startPoint struct {
	key    partitionKey
	stream string
	info   wire.PartitionInfo
	offset uint64
}

func (s *Subscription) startAt(key partitionKey, stream string, offset uint64) *position {
	s.received[key] = offset
	return s.positions.add(key, stream, offset)
}

// resolveStart finds the offset at which to begin in each existing partition. It does this only once. When the
// subscription continues after a lost connection, "next", "last" or a time would mean another record, and a given offset
// is meant for the one partition that exists now. Partitions that are created later are read from their first record.
func (s *Subscription) resolveStart(ctx context.Context) error {
	top, err := s.c.describe(ctx, wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
	switch {
	case errors.Is(err, ErrUnknownStream):
		top = new(wire.Topology) // no stream matches yet
	case err != nil && (top == nil || s.start.From != wire.FromFirst): // for FromFirst, the answer of any node is good enough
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
	if err := inParallel(ctx, len(begin), func(ctx context.Context, i int) error { return s.findStart(ctx, &begin[i]) }); err != nil {
		return err
	}
	for _, at := range begin {
		if s.start.From == wire.FromFirst {
			// The node begins at its log start. Retention may have moved it, and the records removed since then are not missing.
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
		offset, err = s.c.lastMatching(ctx, st, at.key.partition, s.filter, s.start.Value, p.Start, p.HighWatermark)
	}
	switch {
	case errors.Is(err, ErrUnknownStream):
		return nil
	case err == nil:
		at.offset = offset
	}
	return err
}

// offsetSince returns the offset of the first record that the broker received at time t or later, or of the first such record that matches
// filter.
func (c *Client) offsetSince(ctx context.Context, st *stream, partition uint32, filter string, t wire.Start) (uint64, error) {
	got, err := c.read(ctx, st, &wire.Fetch{Stream: st.id, Partition: partition, Start: t, MaxBytes: 1, Filter: filter})
	if err != nil {
		return 0, err
	}
	return got.First, nil
}

// The number of records that lastMatching reads in one step. The
// first step is small, because there usually is a match near the end.
const (
	firstStep = 256
	mostStep  = 64 << 10
)

// lastMatching returns the offset of the n-th last record in [start, end) that matches filter. If there are
// fewer, it returns the first match. If there is none, it returns end. It reads backwards, in growing steps.
func (c *Client) lastMatching(ctx context.Context, st *stream, partition uint32, filter string, n, start, end uint64) (uint64, error) {
	at, high := end, end
	for step := uint64(firstStep); n > 0 && high > start; step = min(4*step, mostStep) {
		low := high - min(step, high-start)
		var found []uint64
		var err error
		if found, start, err = c.matching(ctx, st, partition, filter, low, high, start, end); err != nil {
			return 0, err
		}
		if take := min(n, uint64(len(found))); take > 0 {
			at = found[uint64(len(found))-take]
			n -= take
		}
		if high = low; len(found) == 0 && step == mostStep { // a recovery skips very many offsets
			high = offsets.GapStart(start, high, mostStep, func(from, to uint64) bool {
				return c.noneMatch(ctx, st, partition, filter, from, to)
			})
		}
	}
	return at, nil
}

// noneMatch reports whether one fetch shows that no record of [from, to) matches filter.
func (c *Client) noneMatch(ctx context.Context, st *stream, partition uint32, filter string, from, to uint64) bool {
	got, err := c.read(ctx, st, &wire.Fetch{Stream: st.id, Partition: partition, Start: wire.Start{From: wire.FromOffset, Value: from},
		MaxBytes: 64 << 10, Read: wire.ReadMinOffset, MinOffset: to - 1, Filter: filter})
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code == wire.CodeDataLoss && e.Value >= to
	}
	m := matcher{filter: cmp.Or(filter, ">")}
	return err == nil && got.Next >= to && m.part(got, from, to) == nil && len(m.found) == 0
}

// matching returns the offsets in [from, to) of the records that match filter. It also returns where the log starts:
// at start, or higher if retention has removed records meanwhile. The partition must have all records below end.
func (c *Client) matching(ctx context.Context, st *stream, partition uint32, filter string, from, to, start, end uint64) (found []uint64, first uint64, err error) {
	m := matcher{filter: cmp.Or(filter, ">")}
	for from < to {
		got, err := c.read(ctx, st, &wire.Fetch{Stream: st.id, Partition: partition, Start: wire.Start{From: wire.FromOffset, Value: from},
			MaxBytes: wire.MaxBatch, Read: wire.ReadMinOffset, MinOffset: end - 1, Filter: filter}) // a replica may be behind
		if e := (*Error)(nil); errors.As(err, &e) && e.Value > from && (e.Code == wire.CodeOffsetRange || e.Code == wire.CodeDataLoss) {
			from = e.Value
			if e.Code == wire.CodeOffsetRange {
				start = e.Value
			}
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		if err := m.part(got, from, to); err != nil {
			return nil, 0, fmt.Errorf("tidewire: %s/%d from offset %d: %w", st.name, partition, from, publicError(err))
		}
		if got.Next <= from {
			return nil, 0, protocolError("the answer to a FETCH from offset %d continues at %d, but the partition ends at %d", from, got.Next, end)
		}
		from = got.Next
	}
	return m.found, start, nil
}

// matcher collects the offsets of records that match filter. It decodes a batch only if its records have different subjects, or if some are gone.
type matcher struct {
	filter  string
	found   []uint64
	scratch []byte
}

// part adds the matching records of p in [from, to).
func (m *matcher) part(p *part, from, to uint64) error {
	for rest := p.runs; len(rest) > 0; {
		run, more, err := wire.NextRun(rest)
		if err != nil {
			return err
		}
		rest = more
		for base, batches := run.Base, run.Batches; len(batches) > 0; {
			b, err := wire.ParseBatch(batches)
			if err != nil {
				return err
			}
			if err := b.Verify(); err != nil {
				return err
			}
			if err := m.batch(&b, base, from, to); err != nil {
				return err
			}
			base += uint64(b.Span)
			batches = batches[len(b.Bytes):]
		}
	}
	return nil
}

func (m *matcher) batch(b *wire.Batch, base, from, to uint64) error {
	if !b.Mixed() && b.Span == b.Count { // otherwise some of its records may be gone
		if wire.Match(m.filter, b.Subject) {
			for at := max(base, from); at < min(base+uint64(b.Span), to); at++ {
				m.found = append(m.found, at)
			}
		}
		return nil
	}
	raw, err := b.Raw(m.scratch)
	if err != nil {
		return err
	}
	if b.Compressed() {
		m.scratch = raw
	}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		if at := base + uint64(rec.OffsetDelta); at >= from && at < to && wire.Match(m.filter, rec.Subject) {
			m.found = append(m.found, at)
		}
	}
	return it.Err()
}
