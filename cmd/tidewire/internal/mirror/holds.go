package mirror

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Equal ends do not show that a target holds what its source holds. It may have applied an older retention while it was
// not mirrored, or somebody may have removed records only there. Messages that only the source has deleted count against
// the limits of a NATS stream, and displace older ones. A mirror copies no offset twice, so only a new copy helps.

const (
	// holdsEvery is how often a running standby compares where its partitions start.
	holdsEvery = 30 * time.Second
	// clockSlack is how much earlier than its source a target may find a record too old.
	clockSlack = time.Minute
	// revivedTime is how long a move looks for records that have come back. Scripts move the clients only afterwards.
	revivedTime = 5 * time.Second
)

// holding compares one stream in two clusters.
type holding struct {
	from, to       Cluster
	source, target *adminv1.Stream
	note           func(key, format string, args ...any)
	exceptConsumed bool // the source will remove what the target has consumed, as its standby
}

func (s *Standby) holding(p *Pair) *holding {
	return &holding{from: s.Source, to: s.Target, source: p.Source, target: p.Target, note: s.note}
}

// reversed compares in the other direction.
func (h *holding) reversed() *holding {
	return &holding{from: h.to, to: h.from, source: h.target, target: h.source, note: h.note}
}

// lackError is ErrDropped, with one of the records.
type lackError struct{ record string }

func (e *lackError) Error() string {
	return fmt.Sprintf("%v, such as %s: delete the stream at the target, so that it is copied again", ErrDropped, e.record)
}

func (e *lackError) Unwrap() error { return ErrDropped }

// countsMessages reports whether the limits of a stream drop single messages, and not segments. After it has settled, its
// log shows just what it holds.
func countsMessages(st *adminv1.Stream) bool {
	return st.NatsSettings != "" && st.Partitions == 1 && st.Tiering == nil
}

// check returns a lackError if the target lacks a record below its end that the source holds, and that its retention and
// compaction keep. It reads all of a partition if that is compacted or has had removals. With quick it reads none, and
// notices only what is missing at the start of other partitions.
func (h *holding) check(ctx context.Context, quick bool) error {
	ours, err := h.to.history(ctx, h.target, h.note) // first: the source must not get ahead with its own removals
	if err != nil {
		return atTarget(err)
	}
	theirs, err := h.from.history(ctx, h.source, h.note)
	if err != nil {
		return atSource(err)
	}
	removed, displaces := make([]bool, len(ours.Ranges)), make([]bool, len(theirs.Ranges))
	if !quick {
		if removed, err = h.to.hasRemovals(ctx, h.target, len(removed)); err != nil {
			return atTarget(err)
		}
	}
	if !quick && h.source.KeepLatest > 1 {
		if displaces, err = h.from.hasRemovals(ctx, h.source, len(displaces)); err != nil {
			return atSource(err)
		}
	}
	for i, has := range ours.Ranges[:min(len(ours.Ranges), len(theirs.Ranges))] {
		want := Range{theirs.Ranges[i].Start, min(theirs.Ranges[i].End, has.End)}
		compacted := h.source.KeepLatest > 0 && has.Start > want.Start
		if want.Start >= want.End || quick && compacted {
			continue
		}
		p := &heldPartition{holding: h, number: i, end: theirs.Ranges[i].End, has: offsets.Set{offsets.Range(has)}}
		if compacted || removed[i] || displaces[i] {
			if err := p.scan(ours.reader(ctx, i, atTarget)); err != nil {
				return err
			}
		}
		if err := p.compare(ctx, want, theirs.reader(ctx, i, atSource)); err != nil {
			return err
		}
	}
	return nil
}

// hasRemovals reports for each partition whether single records were ever erased or removed there.
func (c *Cluster) hasRemovals(ctx context.Context, st *adminv1.Stream, partitions int) (removed []bool, err error) {
	now, _, err := c.removals(ctx, st, partitions)
	for _, digest := range now {
		removed = append(removed, digest != 0)
	}
	return removed, err
}

// removals returns SavePartitionResponse.removals of the first partitions, and what a work queue or an interest stream has consumed.
func (c *Cluster) removals(ctx context.Context, st *adminv1.Stream, partitions int) (digests []uint64, consumed offsets.Set, err error) {
	s, err := c.saveConsumers(ctx, route{name: st.Name, source: st.Id, partitions: partitions})
	if err != nil || partitions == 0 {
		return nil, nil, err
	}
	for _, p := range s.partitions {
		if p.err != nil && !errors.Is(p.err, errWithheld) {
			return nil, nil, errors.Unwrap(p.err) // without its side
		}
		digests = append(digests, p.removals)
	}
	err = consumed.UnmarshalText(s.partitions[0].consumed)
	return digests, consumed, err
}

// heldPartition is one partition of a holding.
type heldPartition struct {
	*holding
	number int
	end    uint64      // at the source
	has    offsets.Set // at the target
}

// newest has the offsets that compaction keeps, by a hash of their key.
type newest map[[sha256.Size]byte][]uint64

func keyOf(r *wire.Record) [sha256.Size]byte {
	if r.HasKey() {
		return sha256.Sum256(r.Key)
	}
	return sha256.Sum256(r.Subject)
}

func (n newest) add(offset uint64, r *wire.Record, keep uint32) {
	key := keyOf(r)
	all := append(n[key], offset)
	n[key] = all[max(0, len(all)-int(keep)):]
}

func (n newest) offsets() offsets.Set {
	all := slices.Concat(slices.Collect(maps.Values(n))...)
	slices.Sort(all)
	return offsets.Of(all...)
}

// goesByItself reports whether a record is a tombstone, or its TTL is about over. Each cluster removes those at its own time.
func goesByItself(r *wire.Record, stored time.Time) bool {
	ttl := time.Duration(r.TTL()) * time.Millisecond
	for h := range r.Headers {
		switch value := string(h.Value); string(h.Name) {
		case wire.DeletedHeader:
			return true
		case "Nats-TTL":
			if ttl, _ = time.ParseDuration(value); ttl == 0 {
				ttl, _ = time.ParseDuration(value + "s") // 0 for "never"
			}
		}
	}
	return ttl > 0 && time.Until(stored.Add(ttl)) < clockSlack
}

// scan finds out at which offsets the target holds a record.
func (p *heldPartition) scan(read reader) (err error) {
	if p.source.KeepLatest == 0 {
		p.has, err = present(p.has, read)
		return err
	}
	held := make(newest)
	err = eachRecord(p.has, read, func(offset uint64, r *wire.Record) error {
		held.add(offset, r, p.source.KeepLatest)
		return nil
	})
	p.has = held.offsets()
	return err
}

// compare looks for a record of the source where the target has none.
func (p *heldPartition) compare(ctx context.Context, want Range, read reader) error {
	gaps := offsets.Set{offsets.Range(want)}.Without(p.has)
	if p.exceptConsumed { // after the scan, during which clients ack
		_, consumed, err := p.to.removals(ctx, p.target, 1)
		if gaps = gaps.Without(consumed); err != nil {
			return atTarget(err)
		}
	}
	if len(gaps) == 0 {
		return nil
	}
	kept, err := p.keptFrom(ctx)
	if gaps = gaps.Without(offsets.Set{{End: kept}}); err != nil || len(gaps) == 0 {
		return err
	}
	if p.source.KeepLatest == 0 {
		return eachLasting(gaps, read, func(offset uint64, _ *wire.Record, lasts bool) error {
			if lasts {
				return p.lacks(offset)
			}
			return nil
		})
	}
	now, _, err := p.from.ranges(ctx, p.source) // records that came during the scan may have replaced others at the target
	if err != nil {
		return atSource(err)
	}
	held := make(newest)
	if err := eachLasting(offsets.Set{{Start: gaps[0].Start, End: now[p.number].End}}, read, func(offset uint64, r *wire.Record, lasts bool) error {
		if held.add(offset, r, p.source.KeepLatest); !lasts { // the older ones go with it
			delete(held, keyOf(r))
		}
		return nil
	}); err != nil {
		return err
	}
	for offset := range held.offsets().All {
		if gaps.Has(offset) {
			return p.lacks(offset)
		}
	}
	return nil
}

func (p *heldPartition) lacks(offset uint64) error {
	if countsMessages(p.source) {
		return &lackError{fmt.Sprint("sequence ", offset+1)}
	}
	return &lackError{fmt.Sprintf("offset %d of partition %d", offset, p.number)}
}

// eachLasting is eachRecord, and also tells whether a record lasts; see goesByItself.
func eachLasting(among offsets.Set, read reader, f func(offset uint64, r *wire.Record, lasts bool) error) error {
	var runs []wire.Run // from that of the present record on
	remembering := func(from, end uint64) (_ []wire.Run, next uint64, err error) {
		runs, next, err = read(from, end)
		return runs, next, err
	}
	return eachRecord(among, remembering, func(offset uint64, r *wire.Record) error {
		for len(runs) > 1 && runs[1].Base <= offset {
			runs = runs[1:]
		}
		return f(offset, r, !goesByItself(r, time.UnixMilli(int64(runs[0].Time))))
	})
}

// keptFrom returns the offset below which the retention of the source may delete all records. Each cluster deletes whole
// segments, and at its own time.
func (p *heldPartition) keptFrom(ctx context.Context) (kept uint64, err error) {
	limits := p.source.Retention
	if p.source.Sealed {
		return 0, nil
	}
	bySegments := !p.source.KeepsWhenFull && !countsMessages(p.source)
	if most := limits.GetMaxRecords(); most > 0 && bySegments {
		kept = p.end - min(p.end, most)
	}
	if age := limits.GetMaxAge().AsDuration(); age > 0 {
		got, err := p.from.Client.Fetch(ctx, p.source.Name, uint32(p.number), client.FromTime(time.Now().Add(clockSlack-age)), client.MaxBytes(1))
		if err != nil {
			return 0, atSource(err)
		}
		if young := got.Records; len(young) > 0 {
			kept = max(kept, young[0].Offset)
		} else {
			kept = max(kept, got.Next)
		}
	}
	if most := limits.GetMaxBytes(); most > 0 && bySegments && len(p.has) > 0 {
		now, err := (&tidewireSource{Cluster: p.to, name: p.target.Name}).get(ctx)
		if err != nil || len(now.PartitionStates) <= p.number {
			return 0, atTarget(err)
		}
		if state := now.PartitionStates[p.number]; state.Bytes+state.ArchivedBytes >= most {
			kept = max(kept, p.has[0].Start)
		}
	}
	return kept, nil
}

// checkHolds is holding.check for a running standby. Between two checks it returns the last result.
func (s *Standby) checkHolds(ctx context.Context, f *follower, p *Pair) error {
	if p.Relation != Following || countsMessages(p.Source) || time.Since(f.compared) < holdsEvery {
		return f.dropped
	}
	err := s.holding(p).check(ctx, true)
	if err == nil || errors.Is(err, ErrDropped) {
		f.compared, f.dropped = time.Now(), err
	}
	return err
}

// checkLiveHolds is holding.check for the streams of a move that can be compared while they take writes.
func (s *Standby) checkLiveHolds(ctx context.Context, pairs []*Pair) error {
	return forEach(pairs, func(p *Pair) error {
		if countsMessages(p.Source) {
			return nil
		}
		return s.holding(p).check(ctx, false)
	})
}

// checkFrozenHolds is that for another stream. Its source is read-only and has settled, and the standby has all records and acks.
func (s *Standby) checkFrozenHolds(ctx context.Context, p *Pair) error {
	if !countsMessages(p.Source) {
		return nil
	}
	if _, err := s.Target.settle(ctx, p.Target); err != nil {
		return atTarget(err)
	}
	if err := s.holding(p).check(ctx, false); err != nil {
		return err
	}
	return s.holding(p).checkRoom(ctx)
}

// noteRevived names the promoted streams that hold records which only their source had deleted.
func (s *Standby) noteRevived(ctx context.Context, pairs []*Pair) {
	ctx, cancel := context.WithTimeout(ctx, revivedTime)
	defer cancel()
	var unknown []string
	_ = forEach(pairs, func(p *Pair) error {
		err := s.holding(p).reversed().check(ctx, false)
		if e, ok := errors.AsType[*lackError](err); ok {
			s.Note(fmt.Sprintf("stream %s has records again that were purged, erased or deleted only at the source, such as %s", p.Name, e.record))
		} else if err != nil {
			s.update(func() { unknown = append(unknown, p.Name) })
		}
		return nil
	})
	if slices.Sort(unknown); unknown != nil {
		s.Note(fmt.Sprintf("it is not known whether %s has records again that were deleted only at the source: the check did not end within %s",
			prose.SomeNames(unknown), prose.Span(revivedTime)))
	}
}
