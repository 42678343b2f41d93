package mirror

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file finds the records below the fork that a failback must save to a file. In a failback, the target is the old
// primary, and the source is the cluster that was promoted.
//
// Below the fork, both clusters once had the same records, but the target may have their only copy by now. For
// example, an operator raises max_age from 1 to 30 days while the mirror is down, and then the primary fails. The
// promoted cluster still deletes after a day, and the failback would make the old primary do so too. The source may
// also have lost records to corruption.
//
// So a failback saves each record that the target's own settings keep, if the source lacks it or is about to delete
// it. The exception is a record that an erasure, a purge, an ack or a newer value has removed. A cluster does not
// remember which records these were, so if a limit can also be the cause, the record is saved.

// reactionTime is how long an operator gets to raise an age limit that is lower at the source than at the target.
// Records that this limit deletes sooner are saved.
const reactionTime = 24 * time.Hour

// belowFork compares two streams below their fork. Its fields do not change after newBelowFork.
type belowFork struct {
	*comparison
	targetState history
	sourceState history
	lower       lowerLimits         // the limits that are lower at the source than at the target
	former      formerLimits        // the limits that the source had earlier
	removed     []*savedPartition   // the removal counts of the source, by partition
	lost        map[int]offsets.Set // the offsets that the source has lost, by partition
}

func newBelowFork(ctx context.Context, c *comparison, targetState, sourceState history) (b *belowFork, err error) {
	b = &belowFork{comparison: c, targetState: targetState, sourceState: sourceState}
	b.lower, err = lowerLimitsOf(c.source, c.target)
	if err != nil {
		return nil, err
	}
	b.removed, err = c.from.removals(ctx, c.source)
	if err != nil {
		return nil, atSource(err)
	}
	b.lost, err = c.from.losses(ctx, c.source)
	if err != nil {
		return nil, atSource(err)
	}
	b.former, err = c.from.formerLimits(ctx, c.source)
	if err != nil {
		return nil, atSource(err)
	}
	return b, nil
}

// losses returns the offsets whose records a stream has lost to corruption or in a recovery, by partition.
func (c *Cluster) losses(ctx context.Context, st *adminv1.Stream) (map[int]offsets.Set, error) {
	got, err := adminv1.NewPartitionServiceClient(c.Admin).ListLosses(ctx, &adminv1.ListLossesRequest{Stream: st.Name})
	lost := make(map[int]offsets.Set)
	for _, l := range got.GetLosses() {
		partition := int(l.Partition)
		lost[partition] = offsets.Union(lost[partition], offsets.Set{{Start: l.StartOffset, End: l.EndOffset}})
	}
	return lost, err
}

// sharedPartition is one partition of a belowFork.
type sharedPartition struct {
	*belowFork
	number      int
	fork        uint64
	sourceStart uint64          // the first offset that the source has
	lost        offsets.Set     // the offsets that the source has lost or skipped
	removed     *savedPartition // the removal counts of the source

	// Both describe the records that the source holds. They differ in whose settings apply to those.
	withTargetSettings *heldPartition
	withSourceSettings *heldPartition

	targetKeepsFrom uint64 // the retention of the target may delete the records below this offset

	// readState sets the fields below.

	sourceKeepsFrom uint64 // the retention of the source may delete the records below this offset
	formerKeptFrom  uint64 // the earlier limits of the source may have deleted those below this one
	endangeredEnd   uint64 // the lower limits of the source soon delete those below this one

	targetRules    *dropRules  // which records the settings of the target drop in favour of newer ones
	sourceRules    *dropRules  // the same for the settings of the source
	largestMessage uint64      // in bytes, as NATS counts them
	consumed       offsets.Set // what acks have removed at the source
}

// toSave returns the offsets below fork whose records a failback must save. doubtful says that the source has erased or
// purged records, and these may be among them.
func (b *belowFork) toSave(ctx context.Context, number int, fork uint64) (save offsets.Set, doubtful bool, err error) {
	shared := offsets.Range{Start: b.targetState.Ranges[number].Start, End: fork}
	if shared.Start >= shared.End || number >= len(b.removed) {
		return nil, false, nil
	}
	p, err := b.partition(ctx, number, fork)
	if err != nil {
		return nil, false, err
	}
	candidates := p.candidateOffsets(shared)
	if len(candidates) == 0 {
		return nil, false, nil
	}
	if err := p.readState(ctx, shared); err != nil {
		return nil, false, err
	}
	readTarget := b.targetState.reader(ctx, number, atTarget)
	err = eachFate(candidates, readTarget, func(offset uint64, r *wire.Record, f fate) error {
		if p.mustSave(offset, r, f) {
			save.Append(offsets.Range{Start: offset, End: offset + 1})
			mayBeDeleted := p.removed.deletions != 0 && !p.withSourceSettings.held.Has(offset)
			doubtful = doubtful || mayBeDeleted
		}
		return nil
	})
	return save, doubtful, err
}

// partition prepares the comparison of one partition, without reading its records.
func (b *belowFork) partition(ctx context.Context, number int, fork uint64) (p *sharedPartition, err error) {
	sourceRange := b.sourceState.Ranges[number]
	skipped := b.sourceState.Skipped[number]
	p = &sharedPartition{belowFork: b, number: number, fork: fork, sourceStart: sourceRange.Start, removed: b.removed[number]}
	p.lost = offsets.Union(b.lost[number], offsets.Set(skipped))
	withSettings := func(settings *adminv1.Stream) *heldPartition {
		// A heldPartition applies the settings of its source to the records of its target, so swap the sides.
		back := b.reversed()
		back.source = settings
		// Offsets that a recovery has skipped do not count against a limit on the number of records.
		end := sourceRange.Start + skipped.Records(sourceRange.Start, sourceRange.End)
		return &heldPartition{comparison: back, number: number, end: end, held: offsets.Set{offsets.Range(sourceRange)}}
	}
	p.withTargetSettings = withSettings(b.target)
	p.withSourceSettings = withSettings(b.source)
	p.targetKeepsFrom, err = p.withTargetSettings.keptFrom(ctx)
	return p, err
}

// candidateOffsets returns the offsets at which mustSave can be true. Usually there are none, and nothing has to be
// read.
func (p *sharedPartition) candidateOffsets(shared offsets.Range) offsets.Set {
	end := p.sourceStart
	if p.lower.any() {
		// A lower limit can also delete records that the source still has, so look at everything below the fork.
		end = p.fork
	}
	candidates := p.lost
	if p.targetKeepsFrom < end {
		candidates = offsets.Union(candidates, offsets.Set{{Start: p.targetKeepsFrom, End: end}})
	}
	all := offsets.Set{shared}
	return all.Without(all.Without(candidates)) // the intersection
}

// readState fills in the fields that mustSave needs.
func (p *sharedPartition) readState(ctx context.Context, shared offsets.Range) (err error) {
	p.sourceKeepsFrom, err = p.withSourceSettings.keptFrom(ctx)
	if err != nil {
		return err
	}
	p.formerKeptFrom, err = p.former.keptFrom(ctx, p.withTargetSettings, p.sourceState.Ranges[p.number].End)
	if err != nil {
		return err
	}
	if err := p.applyRules(ctx, shared); err != nil {
		return err
	}
	p.consumed, err = p.withSourceSettings.consumed(ctx)
	if err != nil {
		return err
	}
	p.endangeredEnd, err = p.endangeredBelow(ctx)
	return err
}

// applyRules finds out which records the rules of each side drop in favour of newer ones, and sets targetRules and
// sourceRules. The rules of the source apply to the records of the source. Those of the target apply to what it would
// hold after catching up: its own records below the fork, and those of the source from there on.
func (p *sharedPartition) applyRules(ctx context.Context, shared offsets.Range) (err error) {
	p.targetRules, err = rulesOf(p.target)
	if err != nil {
		return atTarget(err)
	}
	p.sourceRules, err = rulesOf(p.source)
	if err != nil {
		return atSource(err)
	}
	if p.lower.history {
		p.sourceRules.perKey = 1
	}
	if p.target.KeepLatest > 0 || countsMessages(p.target) {
		err = eachFate(offsets.Set{shared}, p.targetState.reader(ctx, p.number, atTarget),
			func(offset uint64, r *wire.Record, f fate) error {
				p.targetRules.add(offset, r, f)
				p.largestMessage = max(p.largestMessage, uint64(natssize.Record(r)))
				return nil
			})
	}
	needsScan := p.removesSingleRecords() || countsMessages(p.source)
	if err != nil || !needsScan {
		return err
	}
	readSource := p.sourceState.reader(ctx, p.number, atSource)
	err = p.withSourceSettings.scanRecords(ctx, readSource, func(offset uint64, r *wire.Record, f fate) {
		p.sourceRules.add(offset, r, f)
		p.largestMessage = max(p.largestMessage, uint64(natssize.Record(r)))
		if offset >= p.fork {
			p.targetRules.add(offset, r, f)
		}
	})
	p.targetRules.records = p.sourceRules.records
	p.targetRules.size = p.sourceRules.size
	return err
}

// removesSingleRecords reports whether erasures, purges, acks or newer values can have removed records at the source.
func (p *sharedPartition) removesSingleRecords() bool {
	return p.removed.removals != 0 || p.source.KeepLatest > 0
}

// endangeredBelow returns the offset below which the lower limits of the source are about to delete the records. Nobody
// knows how fast a stream grows, so a limit by size or number counts once half of it is used.
func (p *sharedPartition) endangeredBelow(ctx context.Context) (uint64, error) {
	limits := p.source.Retention
	records, bytes := p.sourceRules.records, p.sourceRules.size
	if p.lower.size && !countsMessages(p.source) {
		var err error
		bytes, err = p.withSourceSettings.storedBytes(ctx)
		if err != nil {
			return 0, err
		}
		records = p.withSourceSettings.end - p.sourceStart
	}
	halfUsed := func(used, limit uint64) bool { return limit > 0 && used >= limit/2 }
	halfFull := halfUsed(records, limits.GetMaxRecords()) || halfUsed(bytes, limits.GetMaxBytes())
	age := limits.GetMaxAge().AsDuration()
	switch {
	case p.lower.policy, p.lower.size && halfFull, p.lower.age && age <= reactionTime:
		// The source may delete any record within reactionTime.
		return p.fork, nil
	case p.lower.age:
		// Only the records that reach the age limit within reactionTime are in danger.
		return p.withTargetSettings.firstSince(ctx, time.Now().Add(reactionTime-age))
	}
	return 0, nil
}

// mustSave reports whether the failback must save one record of the target.
func (p *sharedPartition) mustSave(offset uint64, r *wire.Record, f fate) bool {
	keysCanEnd := p.target.KeepLatest > 0 || r.TTL() != 0
	endsItsKey := f == endsKey && keysCanEnd
	disappears := f == expires || endsItsKey
	switch {
	case disappears, p.targetRules.displaces(offset, r):
		// The target would drop the record too.
		return false
	case p.lost.Has(offset), p.lower.perKey && p.sourceRules.replaced(offset, r):
		// The source has lost it, or drops it only because it keeps fewer values of each key.
		return true
	case p.withSourceSettings.held.Has(offset):
		// The source still has it.
		return offset < p.endangeredEnd
	case offset >= p.sourceStart:
		// It is in a gap at the source. That is not the work of a limit, which deletes only the oldest records.
		return p.lower.policy || !p.removesSingleRecords()
	}
	// The record is below the start of the source.
	switch {
	case p.targetRules.leavesNoRoom(p.largestMessage):
		// The limits of the target would drop it too.
		return false
	case p.lower.policy, offset < p.formerKeptFrom:
		// A policy that the target lacks, or an earlier limit, may have deleted it.
		return true
	case p.consumed.Has(offset) && !p.lower.size && p.removed.deletions == 0:
		// It was acked. Limits and erasures also mark records as consumed, so the condition rules them out.
		return false
	}
	// If a limit of the source can explain the missing record, save it. If no limit can, save it only if the source has
	// no way to remove single records either.
	byLimit := offset < p.sourceKeepsFrom || p.sourceRules.leavesNoRoom(p.largestMessage)
	return byLimit || !p.removesSingleRecords()
}
