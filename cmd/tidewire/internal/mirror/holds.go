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
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file checks that a target still holds all records that its source holds.
//
// Equal end offsets do not prove that. The target may have applied an older retention while it was not mirrored, or
// somebody may have removed records only there. Also, messages that only the source has deleted count against the
// limits of a NATS stream, and displace older ones. A mirror copies no offset twice, so only a new copy helps.

const (
	// holdsEvery is how often a running standby checks where its partitions start.
	holdsEvery = 30 * time.Second
	// revivedTime limits how long noteRevived searches. It is short, because scripts move the clients to the promoted
	// cluster only after the command has ended.
	revivedTime = 5 * time.Second
)

// comparison compares the records that one stream holds in two clusters. source is the stream in the cluster from,
// and target the one in the cluster to.
type comparison struct {
	from, to       Cluster
	source, target *adminv1.Stream
	note           func(key, format string, args ...any)
}

func (s *Standby) comparison(p *Pair) *comparison {
	return &comparison{from: s.Source, to: s.Target, source: p.Source, target: p.Target, note: s.note}
}

// reversed returns the comparison in the other direction.
func (c *comparison) reversed() *comparison {
	return &comparison{from: c.to, to: c.from, source: c.target, target: c.source, note: c.note}
}

// lackError wraps ErrDropped, and names one of the missing records.
type lackError struct{ record string }

func (e *lackError) Error() string {
	return fmt.Sprintf("%v, such as %s: delete the stream at the target, so that it is copied again", ErrDropped, e.record)
}

func (e *lackError) Unwrap() error { return ErrDropped }

// countsMessages reports whether the limits of a stream drop single messages, as in NATS, and not entire segments. Such
// a stream can be compared exactly only while it takes no writes; see checkFrozenHolds.
func countsMessages(st *adminv1.Stream) bool {
	return st.NatsSettings != "" && st.Partitions == 1 && st.Tiering == nil
}

// checkDepth says how thoroughly comparison.check compares.
type checkDepth int

const (
	fullScan checkDepth = iota
	startsOnly
)

// check returns a lackError if the target lacks a record that it should have: one below its end offset that the source
// holds, and that retention and compaction would keep.
//
// With fullScan, it reads an entire partition if that is compacted or has had removals. With startsOnly, it scans no
// partition: it skips compacted ones, and notices only records that are missing at the start of the others.
func (c *comparison) check(ctx context.Context, depth checkDepth) error {
	// Ask the target first. Otherwise records that both sides delete between the two calls would seem to be missing.
	targetState, err := c.to.history(ctx, c.target, c.note)
	if err != nil {
		return atTarget(err)
	}
	sourceState, err := c.from.history(ctx, c.source, c.note)
	if err != nil {
		return atSource(err)
	}
	var targetRemovals, sourceRemovals []*savedPartition
	if depth == fullScan {
		targetRemovals, err = c.to.removals(ctx, c.target)
		if err != nil {
			return atTarget(err)
		}
	}
	// If the stream keeps several values of a key, one that only the source has removed still counts at the target, and
	// can displace an older value there.
	if depth == fullScan && c.source.KeepLatest > 1 {
		sourceRemovals, err = c.from.removals(ctx, c.source)
		if err != nil {
			return atSource(err)
		}
	}
	for i, targetRange := range targetState.Ranges[:min(len(targetState.Ranges), len(sourceState.Ranges))] {
		want := Range{Start: sourceState.Ranges[i].Start, End: min(sourceState.Ranges[i].End, targetRange.End)}
		// Compaction alone can explain why the target starts later than the source. Only a scan can tell.
		compacted := c.source.KeepLatest > 0 && targetRange.Start > want.Start
		tooSlow := depth == startsOnly && compacted
		if want.Start >= want.End || tooSlow {
			continue
		}
		p := &heldPartition{
			comparison: c,
			number:     i,
			end:        sourceState.Ranges[i].End,
			held:       offsets.Set{offsets.Range(targetRange)},
		}
		hasRemovals := func(all []*savedPartition) bool { return i < len(all) && all[i].removals != 0 }
		if compacted || hasRemovals(targetRemovals) || hasRemovals(sourceRemovals) {
			if err := p.scan(targetState.reader(ctx, i, atTarget)); err != nil {
				return err
			}
		}
		if err := p.compare(ctx, want, sourceState.reader(ctx, i, atSource)); err != nil {
			return err
		}
	}
	return nil
}

// removals fetches the state of each partition, of which the callers need the fields removals, deletions and consumed.
func (c *Cluster) removals(ctx context.Context, st *adminv1.Stream) ([]*savedPartition, error) {
	s, err := c.saveConsumers(ctx, route{name: st.Name, source: st.Id, partitions: int(st.Partitions)})
	if err != nil {
		return nil, err
	}
	for _, p := range s.partitions {
		if p.err != nil && !errors.Is(p.err, errWithheld) {
			return nil, errors.Unwrap(p.err) // drop the label "source": c may be the target
		}
	}
	return s.partitions, nil
}

// hasDeleted reports whether clients have erased or removed records of a stream: ever, and since its promotion if it
// has had one.
func (c *Cluster) hasDeleted(ctx context.Context, st *adminv1.Stream) (ever, since bool, err error) {
	now, err := c.removals(ctx, st)
	atPromotion := make([]uint64, len(now)) // the stream may have got more partitions since
	copy(atPromotion, st.Fork.GetDeletions())
	for i, p := range now {
		ever = ever || p.deletions != 0
		since = since || p.deletions != atPromotion[i]
	}
	return ever, since, err
}

// heldPartition is one partition of a comparison.
type heldPartition struct {
	*comparison
	number int
	end    uint64      // the end offset at the source
	held   offsets.Set // the offsets that the target holds: its entire range, until a scan finds the gaps
}

// newest has the offsets of the newest records of each key, which compaction keeps. The map key is a result of keyOf.
type newest map[[sha256.Size]byte][]uint64

// keyOf returns a hash of what compaction groups a record by: its key, or its subject if it has none.
func keyOf(r *wire.Record) [sha256.Size]byte {
	if r.HasKey() {
		return sha256.Sum256(r.Key)
	}
	return sha256.Sum256(r.Subject)
}

// add adds a record, and forgets the oldest of its key if that has more than keep records.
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

// scan reads the partition at the target, and reduces p.held to the offsets with a record that compaction keeps.
func (p *heldPartition) scan(read reader) (err error) {
	if p.source.KeepLatest == 0 {
		p.held, err = offsetsWithRecords(p.held, read)
		return err
	}
	held := make(newest)
	err = eachRecord(p.held, read, func(offset uint64, r *wire.Record) error {
		held.add(offset, r, p.source.KeepLatest)
		return nil
	})
	p.held = held.offsets()
	return err
}

// compare returns a lackError if the source has a record in want that the target lacks and should have.
func (p *heldPartition) compare(ctx context.Context, want Range, read reader) error {
	gaps := offsets.Set{offsets.Range(want)}.Without(p.held)
	if len(gaps) == 0 {
		return nil
	}
	kept, err := p.keptFrom(ctx)
	gaps = gaps.Without(offsets.Set{{End: kept}})
	if err != nil || len(gaps) == 0 {
		return err
	}
	if p.source.KeepLatest == 0 {
		return eachFate(gaps, read, func(offset uint64, _ *wire.Record, f fate) error {
			if f == lasts {
				return p.lackErrorAt(offset)
			}
			return nil
		})
	}
	// The stream is compacted, so a gap matters only if its record is still among the newest of its key. Read up to
	// the current end, because records that came during the scan may have replaced others at the target.
	now, _, err := p.from.ranges(ctx, p.source)
	if err != nil {
		return atSource(err)
	}
	held := make(newest)
	var expiring offsets.Set
	fromFirstGap := offsets.Set{{Start: gaps[0].Start, End: now[p.number].End}}
	err = eachFate(fromFirstGap, read, func(offset uint64, r *wire.Record, f fate) error {
		held.add(offset, r, p.source.KeepLatest)
		switch f {
		case expires:
			expiring.Append(offsets.Range{Start: offset, End: offset + 1})
		case endsKey:
			delete(held, keyOf(r))
		}
		return nil
	})
	if err != nil {
		return err
	}
	for offset := range held.offsets().Without(expiring).All {
		if gaps.Has(offset) {
			return p.lackErrorAt(offset)
		}
	}
	return nil
}

// lackErrorAt returns the error for a missing record at offset.
func (p *heldPartition) lackErrorAt(offset uint64) error {
	if countsMessages(p.source) {
		return &lackError{fmt.Sprint("sequence ", offset+1)}
	}
	return &lackError{fmt.Sprintf("offset %d of partition %d", offset, p.number)}
}

// keptFrom returns the first offset that the retention of the source is sure to keep. Below it, the two sides may
// differ without an error, because each deletes whole segments, and at its own time.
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
		young, err := p.firstSince(ctx, time.Now().Add(expirySlack-age))
		if err != nil {
			return 0, err
		}
		kept = max(kept, young)
	}
	if most := limits.GetMaxBytes(); most > 0 && bySegments && len(p.held) > 0 {
		bytes, err := p.storedBytes(ctx)
		if err != nil {
			return 0, err
		}
		if bytes >= most {
			// The target is at its size limit, so retention explains whatever it lacks before its first record.
			kept = max(kept, p.held[0].Start)
		}
	}
	return kept, nil
}

// firstSince returns the offset of the first record that the source has stored at t or later, or its end offset.
func (p *heldPartition) firstSince(ctx context.Context, t time.Time) (uint64, error) {
	got, err := p.from.Client.Fetch(ctx, p.source.Name, uint32(p.number), client.FromTime(t), client.MaxBytes(1))
	switch {
	case err != nil:
		return 0, atSource(err)
	case len(got.Records) > 0:
		return got.Records[0].Offset, nil
	}
	return got.Next, nil
}

// storedBytes returns the size of the partition at the target, as retention counts it.
func (p *heldPartition) storedBytes(ctx context.Context) (uint64, error) {
	now, err := (&tidewireSource{Cluster: p.to, name: p.target.Name}).get(ctx)
	if err != nil || len(now.PartitionStates) <= p.number {
		return 0, atTarget(err)
	}
	state := now.PartitionStates[p.number]
	return state.Bytes + state.ArchivedBytes, nil
}

// checkHolds runs comparison.check with startsOnly for a running standby, at most every holdsEvery. In between it
// returns the last result.
func (s *Standby) checkHolds(ctx context.Context, f *follower, p *Pair) error {
	if p.Relation != Following || countsMessages(p.Source) || time.Since(f.holdsChecked) < holdsEvery {
		return f.holdsErr
	}
	err := s.comparison(p).check(ctx, startsOnly)
	if err == nil || errors.Is(err, ErrDropped) {
		f.holdsChecked = time.Now()
		f.holdsErr = err
	}
	return err
}

// checkLiveHolds runs comparison.check for those streams of a move that can be compared while they take writes.
func (s *Standby) checkLiveHolds(ctx context.Context, pairs []*Pair) error {
	return forEach(pairs, func(p *Pair) error {
		if countsMessages(p.Source) {
			return nil
		}
		return s.comparison(p).check(ctx, fullScan)
	})
}

// checkFrozenHolds checks a stream that checkLiveHolds has skipped. Its source must be read-only and settled, and
// the standby must have all records and acks.
func (s *Standby) checkFrozenHolds(ctx context.Context, p *Pair) error {
	if !countsMessages(p.Source) {
		return nil
	}
	if _, err := s.Target.settle(ctx, p.Target); err != nil {
		return atTarget(err)
	}
	if _, err := s.Source.settle(ctx, p.Source); err != nil { // again, for what has expired since
		return atSource(err)
	}
	if err := s.comparison(p).check(ctx, fullScan); err != nil {
		return err
	}
	return s.comparison(p).checkRoom(ctx)
}

// noteRevived tells the user which promoted streams hold records that only their source had deleted. For applications,
// those records come back with the move.
func (s *Standby) noteRevived(ctx context.Context, pairs []*Pair) {
	ctx, cancel := context.WithTimeout(ctx, revivedTime)
	defer cancel()
	var unsure []string
	_ = forEach(pairs, func(p *Pair) error {
		err := s.comparison(p).reversed().check(ctx, fullScan)
		undetectable := false
		if err == nil && p.Source.KeepLatest > 0 { // an erased value that had been replaced looks like a compacted one
			_, undetectable, err = s.Source.hasDeleted(ctx, p.Source)
		}
		if e, ok := errors.AsType[*lackError](err); ok {
			s.Note(fmt.Sprintf("stream %s has records again that were purged, "+
				"erased or deleted only at the source, such as %s", p.Name, e.record))
		} else if err != nil || undetectable {
			s.update(func() { unsure = append(unsure, p.Name) })
		}
		return nil
	})
	slices.Sort(unsure)
	if unsure != nil {
		s.Note("if records of " + prose.SomeNames(unsure) +
			" were purged, erased or deleted only at the source, they are back; the command could not tell")
	}
}
