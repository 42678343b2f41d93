package native

import (
	"context"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// fetchLatest serves a FETCH for the newest records of one key in a compacted stream. It answers on the loop if they are
// cached.
func (s *session) fetchLatest(corr uint32, q *wire.Fetch, p *replica.Partition) error {
	if p.Latest() == nil { // the stream is not compacted
		return &wire.Error{Code: wire.CodeUnsupported, About: p.About(""), Message: fmt.Sprintf(
			"stream %q keeps all records: only a stream that keeps the newest records "+
				"of each key can find them by key", p.Stream().Name)}
	}
	readMode := q.Read
	minOffset := q.MinOffset
	if backlog := s.outboundBytes(); backlog > s.server.Config().Backlog() {
		return s.backlogError(backlog)
	}
	count := int(min(q.Latest, wire.MaxKeepLatest))
	below := q.Below
	room := s.frameLimit - frameOverhead
	mayLack := func() bool {
		return (readMode == wire.ReadLinearizable && p.MayLag()) ||
			(readMode == wire.ReadMinOffset && p.High() <= minOffset)
	}
	// The cache serves only the first page, and only if this replica need not ask the leader first.
	if s.conversations[corr] == nil && !mayLack() && below == 0 {
		high := p.High() // read first, so the answer has all records of the key below it
		if runs, ok := p.CachedHistory([]byte(q.Key), q.Subject, count); ok && latest.Size(runs...) <= room {
			s.sendLatest(corr, p, high, 0, runs...)
			return nil
		}
	}
	key := []byte(q.Key)
	subject := q.Subject
	var runs []*wire.Run
	var high, next uint64
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		if mayLack() && p.MayLag() {
			if err := p.Confirm(ctx); err != nil {
				return err
			}
		}
		high = p.High()
		if readMode == wire.ReadMinOffset && high <= minOffset {
			return &wire.Error{
				Code:    wire.CodeOffsetRange,
				Bits:    wire.ErrorRetriable,
				Value:   high,
				Message: fmt.Sprintf("offset %d was never acknowledged: the high watermark is %d", minOffset, high),
			}
		}
		return s.server.Memory.LargeOut.Read(ctx, func(largest int) (err error) {
			runs, next, err = p.History(key, subject, latest.Page{
				Count:    count,
				Below:    below,
				MaxBytes: room,
				Largest:  largest,
			})
			return err
		})
	}, func() {
		if err := s.authorize(auth.Read, "", p.Stream().AllSubjects()...); err != nil { // the ACLs may have changed
			s.refuseRequest(corr, err)
			return
		}
		s.sendLatest(corr, p, high, next, runs...)
	})
}

// sendLatest answers a FETCH for the newest records of a key. next is where the next page of the key's history
// continues, as latest.Keeper.GetPage returns it.
func (s *session) sendLatest(corr uint32, p *replica.Partition, high, next uint64, runs ...*wire.Run) {
	check := s.newReadCheck(p.Stream())
	for _, run := range runs {
		if err := check.checkBatches(run.Batches); err != nil {
			s.refuseRequest(corr, err)
			return
		}
	}
	h := wire.RecordsHeader{
		Stream:        p.Stream().ID,
		Partition:     p.Number,
		LogStart:      p.Start(),
		HighWatermark: high,
		Next:          high,
	}
	if s.features&wire.FeatureHistory != 0 {
		h.First = next
	}
	if s.features&wire.FeatureScattered != 0 && p.Scattered() {
		h.Next = wire.NextScattered
	}
	s.sendRuns(corr, p, &h, runs)
}

// fetchNewest serves a FETCH for the newest record of each key in a compacted stream.
func (s *session) fetchNewest(corr uint32, q *wire.Fetch, p *replica.Partition) error {
	switch {
	case p.Latest() == nil: // the stream is not compacted
		return &wire.Error{Code: wire.CodeUnsupported, About: p.About(""), Message: fmt.Sprintf(
			"stream %q keeps all records: only a stream that keeps the newest records "+
				"of each key can find them", p.Stream().Name)}
	case q.Start.From != wire.FromFirst && q.Start.From != wire.FromOffset:
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: "the newest records of all keys are read from the first record or an offset",
		}
	}
	if backlog := s.outboundBytes(); backlog > s.server.Config().Backlog() {
		return s.backlogError(backlog)
	}
	from := q.Start.Value
	readMode := q.Read
	minOffset := q.MinOffset
	room := s.frameLimit - wire.MaxFilteredBatch - frameOverhead
	maxBytes := max(1, min(int(min(q.MaxBytes, math.MaxInt32)), room))
	listing := latest.Listing{Filter: q.Filter, KeysOnly: q.KeysOnly, MaxBytes: maxBytes}
	filter := q.Filter
	subjects := s.newReadable()
	if q.Bucket {
		listing.Filter = ">"
		listing.Subjects = subjects
	}
	var runs []wire.Run
	var next, high uint64
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		needsLeader := readMode == wire.ReadLinearizable || p.High() <= max(minOffset, from)
		if needsLeader && p.MayLag() {
			if err := p.Confirm(ctx); err != nil {
				return err
			}
		}
		err = s.server.Memory.LargeOut.Read(ctx, func(largest int) (err error) {
			listing.Largest = largest
			runs, next, high, err = p.Newest(from, listing)
			return err
		})
		if err != nil {
			return err
		}
		if from > high || (readMode == wire.ReadMinOffset && high <= minOffset) {
			return &wire.Error{
				Code:    wire.CodeOffsetRange,
				Value:   high,
				About:   p.About(wire.DetailBeyondEnd),
				Message: fmt.Sprintf("offset %d is above the high watermark %d", max(from, minOffset), high),
			}
		}
		return nil
	}, func() {
		if err := s.authorize(auth.Read, "", filter); err != nil { // the ACLs may have changed
			s.refuseRequest(corr, err)
			return
		}
		if listing.Subjects != nil && subjects.outdated() {
			s.refuseRequest(corr, errRulesChanged)
			return
		}
		h := wire.RecordsHeader{
			Stream:        p.Stream().ID,
			Partition:     p.Number,
			LogStart:      p.Start(),
			HighWatermark: high,
			First:         min(from, next),
			Next:          next,
		}
		all := make([]*wire.Run, len(runs))
		for i := range runs {
			all[i] = &runs[i]
		}
		s.sendRuns(corr, p, &h, all)
	})
}

var errRulesChanged = &wire.Error{
	Code:    wire.CodeOverloaded,
	Bits:    wire.ErrorRetriable,
	Message: "the ACLs have changed while the node listed the keys: try again",
}

// sendRuns answers with a RECORDS frame, and counts it for the client.
func (s *session) sendRuns(corr uint32, p *replica.Partition, h *wire.RecordsHeader, runs []*wire.Run) {
	for _, run := range runs {
		if at, large := run.FirstLarge(); large && !s.knowsLarge() {
			s.refuseRequest(corr, wire.TooOld(p.About(""), at))
			return
		}
	}
	out := s.output()
	large := latest.Size(runs...) >= memory.LargeBytes
	if large { // a large frame gets a buffer of its own
		out = nil
	}
	out, at := wire.BeginRecords(out, corr, h)
	for _, run := range runs {
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil { // the client reports it
				break
			}
			s.countRead(int(b.Count), len(b.Bytes))
			rest = rest[len(b.Bytes):]
		}
		out = run.AppendTo(out)
	}
	out = wire.EndRecords(out, at)
	if !large {
		s.out = out
	} else if !s.writeLarge(out) {
		s.write(out)
	}
}

// frameOverhead is an upper bound for the bytes of a RECORDS frame besides its runs.
const frameOverhead = 100
