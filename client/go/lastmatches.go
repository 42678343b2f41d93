package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// backwardSearch looks for the last records in [start, end) of a partition that match a filter.
type backwardSearch struct {
	c          *Client
	stream     *stream
	partition  uint32
	filter     string
	start, end uint64 // start rises if retention removes records meanwhile

	// The search skips lost records, but notes them, because they may have matched.
	losses map[uint64]*Error // by their end
	lostAt uint64            // the lowest offset that it has found lost
}

// startOfLast returns where a reader of the last n matching records in [start, end) begins. If some of them may be lost,
// that is at the loss, so the reader is told.
func (c *Client) startOfLast(
	ctx context.Context, st *stream, partition uint32, filter string, n, start, end uint64,
) (uint64, error) {
	s := backwardSearch{c: c, stream: st, partition: partition, filter: filter, start: start, end: end}
	at, lacking, err := s.last(ctx, n)
	if lacking > 0 && s.losses != nil {
		at = min(at, max(s.lostAt, s.start))
	}
	return at, err
}

// The number of records that a backwardSearch reads in one step. The
// first step is small, because there usually is a match near the end.
const (
	firstStep = 256
	maxStep   = 64 << 10
)

// last returns the offset of the n-th last match, and reads backwards in growing steps to find it. If there are fewer
// matches, it returns the first one, or s.end if there is none, and lacking says how many are missing.
func (s *backwardSearch) last(ctx context.Context, n uint64) (at, lacking uint64, err error) {
	at = s.end
	high := s.end
	for step := uint64(firstStep); n > 0 && high > s.start; step = min(4*step, maxStep) {
		low := high - min(step, high-s.start)
		found, err := s.matching(ctx, low, high)
		if err != nil {
			return 0, 0, err
		}
		if take := min(n, uint64(len(found))); take > 0 {
			at = found[uint64(len(found))-take]
			n -= take
		}
		high = low
		if len(found) == 0 && step == maxStep { // a recovery skips very many offsets
			high = offsets.GapStart(s.start, high, maxStep, func(from, to uint64) bool {
				return s.noneMatch(ctx, from, to)
			})
		}
	}
	return at, n, nil
}

// fetch reads from a replica that has all records below end.
func (s *backwardSearch) fetch(ctx context.Context, from uint64, maxBytes uint32) (*part, error) {
	got, err := s.c.read(ctx, s.stream, &wire.Fetch{
		Stream:    s.stream.id,
		Partition: s.partition,
		Filter:    s.filter,
		Start:     wire.Start{From: wire.FromOffset, Value: from},
		MaxBytes:  maxBytes,
		Read:      wire.ReadMinOffset,
		MinOffset: s.end - 1,
	})
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeDataLoss {
		if s.losses == nil {
			s.losses = make(map[uint64]*Error)
			s.lostAt = from
		}
		s.losses[e.Value] = e
		s.lostAt = min(s.lostAt, from)
	}
	return got, err
}

// noneMatch reports whether one fetch shows that no record of [from, to) matches.
func (s *backwardSearch) noneMatch(ctx context.Context, from, to uint64) bool {
	got, err := s.fetch(ctx, from, 64<<10)
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code == wire.CodeDataLoss && e.Value >= to
	}
	if err != nil || got.Next < to {
		return false
	}
	m := matcher{filter: cmp.Or(s.filter, ">")}
	return m.part(got, from, to) == nil && len(m.found) == 0
}

// matching returns the offsets of the matches in [from, to).
func (s *backwardSearch) matching(ctx context.Context, from, to uint64) ([]uint64, error) {
	m := matcher{filter: cmp.Or(s.filter, ">")}
	for from < to {
		got, err := s.fetch(ctx, from, wire.MaxBatch)
		if until, ok := unreadableUntil(err); ok && until > from {
			// These records are deleted or lost. Continue after them.
			from = until
			if errors.Is(err, ErrOffsetRange) {
				s.start = until
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := m.part(got, from, to); err != nil {
			return nil, fmt.Errorf("tidewire: %s/%d from offset %d: %w", s.stream.name, s.partition, from, publicError(err))
		}
		if got.Next <= from {
			return nil, protocolError("the answer to a FETCH from offset %d continues at %d, but the partition ends at %d",
				from, got.Next, s.end)
		}
		from = got.Next
	}
	return m.found, nil
}

// matcher collects the offsets of records that match filter. It decodes a batch only if its records have different
// subjects, or if some are gone.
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
		base := run.Base
		for batches := run.Batches; len(batches) > 0; {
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
	var rec wire.Record
	for it.Next(&rec) {
		if at := base + uint64(rec.OffsetDelta); at >= from && at < to && wire.Match(m.filter, rec.Subject) {
			m.found = append(m.found, at)
		}
	}
	return it.Err()
}
