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
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Equal ends do not show that a target holds what its source holds. It may have applied an older retention while it was
// not mirrored, or somebody may have removed records only there. A mirror copies no offset twice, so only a new copy helps.

const (
	// holdsEvery is how often a running standby compares where its partitions start.
	holdsEvery = 30 * time.Second
	// clockSlack is how much earlier than its source a target may find a record too old.
	clockSlack = time.Minute
)

// holding compares one stream in two clusters.
type holding struct {
	from, to       Cluster
	source, target *adminv1.Stream
	note           func(key, format string, args ...any)
}

func (s *Standby) holding(p *Pair) *holding {
	return &holding{s.Source, s.Target, p.Source, p.Target, s.note}
}

// check returns ErrDropped if the target lacks a record below its end that the source holds, and that its retention and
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
	removed := make([]bool, len(ours.Ranges))
	if !quick {
		if removed, err = h.to.hasRemovals(ctx, h.target, len(ours.Ranges)); err != nil {
			return atTarget(err)
		}
	}
	for i, has := range ours.Ranges[:min(len(ours.Ranges), len(theirs.Ranges))] {
		want := Range{theirs.Ranges[i].Start, min(theirs.Ranges[i].End, has.End)}
		compacted := h.source.KeepLatest > 0 && has.Start > want.Start
		if want.Start >= want.End || quick && compacted {
			continue
		}
		p := &heldPartition{holding: h, number: i, end: theirs.Ranges[i].End, has: offsets.Set{offsets.Range(has)}}
		if compacted || removed[i] {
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
	now, err := c.removals(ctx, st, partitions)
	for _, digest := range now {
		removed = append(removed, digest != 0)
	}
	return removed, err
}

// removals returns SavePartitionResponse.removals of the first partitions.
func (c *Cluster) removals(ctx context.Context, st *adminv1.Stream, partitions int) (digests []uint64, err error) {
	s, err := c.saveConsumers(ctx, route{name: st.Name, source: st.Id, partitions: partitions})
	if err != nil {
		return nil, err
	}
	for _, p := range s.partitions {
		if p.err != nil && !errors.Is(p.err, errWithheld) {
			return nil, errors.Unwrap(p.err) // without its side
		}
		digests = append(digests, p.removals)
	}
	return digests, nil
}

type keySum = [sha256.Size]byte

// heldPartition is one partition of a holding.
type heldPartition struct {
	*holding
	number int
	end    uint64 // at the source
	has    offsets.Set
	newest map[keySum]uint64 // at the target; only in a compacted stream
}

func keyOf(r *wire.Record) keySum {
	if r.HasKey() {
		return sha256.Sum256(r.Key)
	}
	return sha256.Sum256(r.Subject)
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

// scan finds out which offsets of the target have a record.
func (p *heldPartition) scan(read reader) error {
	all := p.has
	p.has, p.newest = nil, make(map[keySum]uint64)
	return eachRecord(all, read, func(offset uint64, r *wire.Record) error {
		if p.has.Append(offsets.Range{Start: offset, End: offset + 1}); p.source.KeepLatest > 0 {
			p.newest[keyOf(r)] = offset
		}
		return nil
	})
}

// compare reads the source where the target has no records.
func (p *heldPartition) compare(ctx context.Context, want Range, read reader) error {
	gaps := offsets.Set{offsets.Range(want)}.Without(p.has)
	if len(gaps) == 0 {
		return nil
	}
	kept, err := p.keptFrom(ctx)
	if err != nil {
		return err
	}
	lacking := make(map[keySum]uint64)
	dropped := func(offset uint64) error {
		return fmt.Errorf("%w, such as offset %d of partition %d: delete the stream at the target, so that it is copied again", ErrDropped, offset, p.number)
	}
	var runs []wire.Run // from that of the present record on
	remembering := func(from, end uint64) (_ []wire.Run, next uint64, err error) {
		runs, next, err = read(from, end)
		return runs, next, err
	}
	if err := eachRecord(gaps.Without(offsets.Set{{End: kept}}), remembering, func(offset uint64, r *wire.Record) error {
		for len(runs) > 1 && runs[1].Base <= offset {
			runs = runs[1:]
		}
		switch key := keyOf(r); {
		case goesByItself(r, time.UnixMilli(int64(runs[0].Time))), p.newest[key] > offset:
			delete(lacking, key)
		case p.source.KeepLatest == 0:
			return dropped(offset)
		default:
			lacking[key] = offset
		}
		return nil
	}); err != nil || len(lacking) == 0 {
		return err
	}
	return dropped(slices.Min(slices.Collect(maps.Values(lacking))))
}

// keptFrom returns the offset below which the retention of the source may delete all records. Each cluster deletes whole
// segments, and at its own time.
func (p *heldPartition) keptFrom(ctx context.Context) (kept uint64, err error) {
	limits := p.source.Retention
	if p.source.Sealed {
		return 0, nil
	}
	if most := limits.GetMaxRecords(); most > 0 && !p.source.KeepsWhenFull {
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
	// The limit of a NATS stream counts its messages, so both clusters drop the same ones.
	if most := limits.GetMaxBytes(); most > 0 && !p.source.KeepsWhenFull && p.source.NatsSettings == "" && len(p.has) > 0 {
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
	if p.Relation != Following || p.Source.NatsSettings != "" || time.Since(f.compared) < holdsEvery {
		return f.dropped
	}
	err := s.holding(p).check(ctx, true)
	if err == nil || errors.Is(err, ErrDropped) {
		f.compared, f.dropped = time.Now(), err
	}
	return err
}

// checkAllHold is holding.check for a move. The log of a NATS stream shows what that holds only when it is frozen, so
// nats chooses either those streams or the others.
func (s *Standby) checkAllHold(ctx context.Context, pairs []*Pair, nats bool) error {
	return forEach(pairs, func(p *Pair) error {
		if (p.Source.NatsSettings != "") != nats {
			return nil
		}
		return s.holding(p).check(ctx, false)
	})
}
