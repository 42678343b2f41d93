package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file finds the fork of two streams: in each partition, the offset at which their records begin to differ
// because both clusters took writes after a failover.

// partitionsAtOnce is how many partitions are compared at a time.
const partitionsAtOnce = 8

// history is a snapshot of a stream's offset ranges in one cluster, with the means to read its records.
type history struct {
	source *tidewireSource
	*Stream
}

// history takes a snapshot of the stream st in this cluster.
func (c Cluster) history(
	ctx context.Context, st *adminv1.Stream, note func(key, format string, args ...any),
) (h history, err error) {
	h.source = &tidewireSource{Cluster: c, name: st.Name, note: note}
	h.Stream, err = h.source.describe(ctx, st, nil)
	return h, err
}

// reader returns a reader of one partition. side is atSource or atTarget, and labels its errors.
func (h history) reader(ctx context.Context, partition int, side func(error) error) reader {
	return func(from, end uint64) ([]wire.Run, uint64, error) {
		runs, next, err := h.source.Read(ctx, h.Stream, partition, from, end)
		return runs, next, side(err)
	}
}

// Divergence says how a stream at the target differs from one at the source that may have been promoted from it.
type Divergence struct {
	Records  uint64 // how many records only the target has, or soon will
	Shared   uint64 // how many of them are below the fork; set by compareBelow
	Doubtful bool   // an erasure or a purge at the source may have removed some of the Shared records

	targetState history // of the old primary
	sourceState history
	forks       []uint64      // for each partition of the target, the offset of the fork
	below       []offsets.Set // for each partition of the target, the offsets of the Shared records
}

// diverged reports whether the target has used offsets that have other records at the source, or may get them.
func (d *Divergence) diverged() bool {
	for i, r := range d.targetState.Ranges {
		if d.forks[i] < r.End {
			return true
		}
	}
	return false
}

// eachOnlyAtTarget calls f for the records of a partition that only the target has.
func (d *Divergence) eachOnlyAtTarget(ctx context.Context, partition int, f func(offset uint64, r *wire.Record) error) error {
	own := d.below[partition]
	r := d.targetState.Ranges[partition]
	if start := max(d.forks[partition], r.Start); start < r.End {
		own = offsets.Union(own, offsets.Set{{Start: start, End: r.End}})
	}
	return eachRecord(own, d.targetState.reader(ctx, partition, atTarget), f)
}

// compareBelow adds the records below the fork that a failback must save.
func (d *Divergence) compareBelow(ctx context.Context, c *comparison) error {
	b, err := newBelowFork(ctx, c, d.targetState, d.sourceState)
	if err != nil {
		return err
	}
	doubtful := make([]bool, len(d.forks))
	comparing, ctx := errgroup.WithContext(ctx)
	comparing.SetLimit(partitionsAtOnce)
	for i, fork := range d.forks {
		comparing.Go(func() (err error) {
			d.below[i], doubtful[i], err = b.toSave(ctx, i, fork)
			return err
		})
	}
	err = comparing.Wait()
	for _, records := range d.below {
		d.Shared += records.Count()
	}
	d.Records += d.Shared
	d.Doubtful = slices.Contains(doubtful, true)
	return err
}

// diverge finds the fork of two streams, and counts the records of the target above it.
func diverge(
	ctx context.Context, from, to Cluster, source, target *adminv1.Stream, note func(key, format string, args ...any),
) (*Divergence, error) {
	theirs, err := from.history(ctx, source, note)
	if err != nil {
		return nil, atSource(err)
	}
	old, err := to.history(ctx, target, note)
	if err != nil {
		return nil, atTarget(err)
	}
	d := &Divergence{
		targetState: old,
		sourceState: theirs,
		forks:       make([]uint64, len(old.Ranges)),
		below:       make([]offsets.Set, len(old.Ranges)),
	}
	promotedAt := make([]uint64, len(old.Ranges)) // the end offsets at the promotion, as the source has stored them
	counts := make([]uint64, len(old.Ranges))
	if source.Fork.GetOrigin() == old.Origin {
		copy(promotedAt, source.Fork.EndOffsets)
	}
	if target.Mirror.GetOrigin() == theirs.Origin { // a mirror has no records of its own
		for i, r := range old.Ranges {
			promotedAt[i] = r.End
		}
	}
	comparing, ctx := errgroup.WithContext(ctx)
	comparing.SetLimit(partitionsAtOnce)
	for i, r := range old.Ranges {
		comparing.Go(func() (err error) {
			if i < len(theirs.Ranges) {
				other := theirs.Ranges[i]
				both := Range{Start: max(r.Start, other.Start), End: min(r.End, other.End)}
				storedFork := min(promotedAt[i], r.End, other.End)
				d.forks[i], err = commonEnd(old.reader(ctx, i, atTarget), theirs.reader(ctx, i, atSource), both, storedFork)
			}
			if err != nil {
				return err
			}
			return d.eachOnlyAtTarget(ctx, i, func(uint64, *wire.Record) error {
				counts[i]++
				return nil
			})
		})
	}
	err = comparing.Wait()
	for _, n := range counts {
		d.Records += n
	}
	return d, err
}

// forkWindow is the most offsets that commonEnd compares at a time.
const forkWindow = 1 << 18

// commonEnd returns the fork: the offset up to which two partitions have the same history. both is the range in which
// both may have records, and storedFork is the end offset that the promotion has stored.
//
// It searches backwards from the end for the newest batch that both have, so it reads little more than the records that
// differ. storedFork alone is not enough, because it can be too low. It is the result if retention or compaction has
// left nothing to compare. It is too high only if a cluster has lost records since; then a batch below it differs, and
// commonEnd ignores it. In doubt the result is too low, so the failback saves more records than needed.
func commonEnd(a, b reader, both Range, storedFork uint64) (uint64, error) {
	// The window starts at one offset and doubles, so a fork near the end costs only a few small reads.
	for end, width := both.End, uint64(1); end > both.Start; width = min(2*width, forkWindow) {
		start := end - min(width, end-both.Start)
		ours, err := stampsIn(a, start, end)
		if err != nil {
			return 0, err
		}
		if len(ours) == 0 { // this may be a gap of billions of offsets, which a recovery has skipped
			start, err = lastUsed(a, both.Start, start)
			if err != nil {
				return 0, err
			}
		}
		theirs, err := stampsIn(b, start, end)
		if err != nil {
			return 0, err
		}
		for _, base := range slices.Backward(slices.Sorted(maps.Keys(ours))) {
			switch other, has := theirs[base]; {
			case other == ours[base]:
				// This is the newest batch that both have.
				return max(base+uint64(other.span), storedFork), nil
			case has && base < storedFork:
				// The two differ below the stored fork, so that offset is too high and must not be used.
				storedFork = 0
			}
		}
		end = start
	}
	return storedFork, nil
}

// stamp identifies a batch. Two clusters never store the same batch at the same offset and in the same millisecond,
// unless one has copied it from the other.
type stamp struct {
	mark
	stored uint64 // in Unix ms
}

// stampsIn returns the stamps of the batches that reach into [start, end), by their first offset.
func stampsIn(read reader, start, end uint64) (map[uint64]stamp, error) {
	all := make(map[uint64]stamp)
	for at := start; at < end; {
		runs, next, err := read(at, end)
		if err == nil && next <= at {
			err = fmt.Errorf("reading does not get beyond offset %d", at)
		}
		if err == nil {
			err = eachBatch(runs, func(one *wire.Run, b *wire.Batch) error {
				if one.Base < end && one.Base+uint64(b.Span) > start && b.Count > 0 {
					all[one.Base] = stamp{mark: mark{one.Base, b.Sequence, b.Span, b.BaseTime}, stored: one.Time}
				}
				return nil
			})
		}
		if err != nil {
			return nil, err
		}
		at = next
	}
	return all, nil
}

// lastUsed skips a long gap at the end of [start, end) by bisection. It returns an offset in [start, end] from
// which on there is no record, at most forkWindow above the last record.
func lastUsed(read reader, start, end uint64) (uint64, error) {
	for end-start > forkWindow {
		middle := start + (end-start)/2
		used := false
		for at := middle; at < end && !used; {
			runs, next, err := read(at, end)
			if err != nil {
				return 0, err
			}
			used = len(runs) > 0 && runs[0].Base < end
			at = max(next, at+1)
		}
		if used {
			start = middle
		} else {
			end = middle
		}
	}
	return end, nil
}

// OnlyAtTarget counts the records that the target's stream has and the source's lacks, after Create has returned
// ErrNoMirror. superseded says that a failback can save them. ok is false unless the source is a Tidewire cluster
// that answers.
func (m *Mirror) OnlyAtTarget(ctx context.Context) (records uint64, superseded, ok bool) {
	from, ok := m.Source.(*tidewireSource)
	if !ok {
		return 0, false, false
	}
	source, err := from.get(ctx)
	if err != nil {
		return 0, false, false
	}
	target, err := (&tidewireSource{Cluster: m.Target, name: m.Name}).get(ctx)
	if err != nil {
		return 0, false, false
	}
	d, err := diverge(ctx, from.Cluster, m.Target, source, target, m.note)
	superseded = relate(from.clusterOrigin(), m.Target.clusterOrigin(), source, target) == Superseded
	if err == nil && superseded {
		err = d.compareBelow(ctx, &comparison{from: from.Cluster, to: m.Target, source: source, target: target, note: m.note})
	}
	if err != nil {
		return 0, false, false
	}
	return d.Records, superseded, true
}
