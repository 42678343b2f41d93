package mirror

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file finds the records below the fork that a failback must save.
//
// Below the fork, both clusters once had the same records, but the target may have their only copy by now. The
// source may have run with outdated limits, or have lost records. A failback gives the target those limits, or
// replaces its stream.
//
// So a failback saves each record that the target's own settings keep, if the source lacks it or is about to delete
// it. The exception is a record that an erasure, a purge, an ack or a newer value has removed. A cluster does not
// remember which records these were, so if a limit can also be the cause, the record is saved.

// reactionTime is how long an operator has to raise a lower age limit of the source. Records that expire earlier are saved.
const reactionTime = 24 * time.Hour

// belowFork compares two streams below their fork. Its fields do not change after newBelowFork.
type belowFork struct {
	*holding
	old, theirs history
	lower       lowerLimits
	removed     []*savedPartition   // at the source
	lost        map[int]offsets.Set // at the source, by partition
	former      formerLimits        // of the source
}

func newBelowFork(ctx context.Context, h *holding, old, theirs history) (b *belowFork, err error) {
	b = &belowFork{holding: h, old: old, theirs: theirs}
	b.lower, err = lowerLimitsOf(h.source, h.target)
	if err != nil {
		return nil, err
	}
	b.removed, err = h.from.removals(ctx, h.source)
	if err != nil {
		return nil, atSource(err)
	}
	b.lost, err = h.from.losses(ctx, h.source)
	if err != nil {
		return nil, atSource(err)
	}
	b.former, err = h.from.formerLimits(ctx, h.source)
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
		lost[int(l.Partition)] = offsets.Union(lost[int(l.Partition)], offsets.Set{{Start: l.StartOffset, End: l.EndOffset}})
	}
	return lost, err
}

// sharedPartition is one partition of a belowFork.
type sharedPartition struct {
	*belowFork
	own, other *heldPartition // the source's records, under the settings of the target and of the source
	fork       uint64
	start      uint64 // at the source
	lost       offsets.Set
	removed    *savedPartition

	// The records below these offsets:
	ownKept    uint64 // the retention of the target may delete them
	otherKept  uint64 // that of the source may
	formerKept uint64 // the former limits of the source may have deleted them
	endangered uint64 // the lower limits of the source delete them soon

	ownRules, otherRules *causes
	largest              uint64 // the size of a message, as NATS counts it
	consumed             offsets.Set
}

// toSave returns the offsets below fork whose records a failback must save. doubtful says that the source has erased or
// purged records, and these may be among them.
func (b *belowFork) toSave(ctx context.Context, number int, fork uint64) (save offsets.Set, doubtful bool, err error) {
	shared := offsets.Range{Start: b.old.Ranges[number].Start, End: fork}
	if shared.Start >= shared.End || number >= len(b.removed) {
		return nil, false, nil
	}
	p, err := b.partition(ctx, number, fork)
	if err != nil {
		return nil, false, err
	}
	suspects := p.candidateOffsets(shared)
	if len(suspects) == 0 {
		return nil, false, nil
	}
	if err := p.survey(ctx, shared); err != nil {
		return nil, false, err
	}
	err = eachFate(suspects, b.old.reader(ctx, number, atTarget), func(offset uint64, r *wire.Record, f fate) error {
		if p.mustSave(offset, r, f) {
			save.Append(offsets.Range{Start: offset, End: offset + 1})
			mayBeDeleted := p.removed.deletions != 0 && !p.other.has.Has(offset)
			doubtful = doubtful || mayBeDeleted
		}
		return nil
	})
	return save, doubtful, err
}

func (b *belowFork) partition(ctx context.Context, number int, fork uint64) (p *sharedPartition, err error) {
	now := b.theirs.Ranges[number]
	skipped := b.theirs.Skipped[number]
	p = &sharedPartition{belowFork: b, fork: fork, start: now.Start, removed: b.removed[number]}
	p.lost = offsets.Union(b.lost[number], offsets.Set(skipped))
	under := func(settings *adminv1.Stream) *heldPartition {
		back := b.reversed()
		back.source = settings
		end := now.Start + skipped.Records(now.Start, now.End) // skipped offsets displace no records
		return &heldPartition{holding: back, number: number, end: end, has: offsets.Set{offsets.Range(now)}}
	}
	p.own = under(b.target)
	p.other = under(b.source)
	p.ownKept, err = p.own.keptFrom(ctx)
	return p, err
}

// candidateOffsets returns the offsets at which mustSave can be true. Usually there are none, and nothing has to be
// read.
func (p *sharedPartition) candidateOffsets(shared offsets.Range) offsets.Set {
	end := p.start
	if p.lower.any() {
		end = p.fork
	}
	suspects := p.lost
	if p.ownKept < end {
		suspects = offsets.Union(suspects, offsets.Set{{Start: p.ownKept, End: end}})
	}
	all := offsets.Set{shared}
	return all.Without(all.Without(suspects)) // the intersection
}

// survey fills in the fields that mustSave needs.
func (p *sharedPartition) survey(ctx context.Context, shared offsets.Range) (err error) {
	p.otherKept, err = p.other.keptFrom(ctx)
	if err != nil {
		return err
	}
	p.formerKept, err = p.former.keptFrom(ctx, p.own, p.theirs.Ranges[p.own.number].End)
	if err != nil {
		return err
	}
	if err := p.readCauses(ctx, shared); err != nil {
		return err
	}
	p.consumed, err = p.other.consumed(ctx)
	if err != nil {
		return err
	}
	p.endangered, err = p.endangeredBelow(ctx)
	return err
}

// readCauses applies the rules of both sides to the records. Those of the target see its own records below the fork, of
// which the source may have dropped some, and then those of the source.
func (p *sharedPartition) readCauses(ctx context.Context, shared offsets.Range) (err error) {
	p.ownRules, err = rulesOf(p.target)
	if err != nil {
		return atTarget(err)
	}
	p.otherRules, err = rulesOf(p.source)
	if err != nil {
		return atSource(err)
	}
	if p.lower.history {
		p.otherRules.perKey = 1
	}
	if p.target.KeepLatest > 0 || countsMessages(p.target) {
		err = eachFate(offsets.Set{shared}, p.old.reader(ctx, p.own.number, atTarget),
			func(offset uint64, r *wire.Record, f fate) error {
				p.ownRules.add(offset, r, f)
				p.largest = max(p.largest, uint64(natssize.Record(r)))
				return nil
			})
	}
	needsCauses := p.removesSingly() || countsMessages(p.source)
	if err != nil || !needsCauses {
		return err
	}
	err = p.other.scanCauses(ctx, p.theirs.reader(ctx, p.own.number, atSource), func(offset uint64, r *wire.Record, f fate) {
		p.otherRules.add(offset, r, f)
		p.largest = max(p.largest, uint64(natssize.Record(r)))
		if offset >= p.fork {
			p.ownRules.add(offset, r, f)
		}
	})
	p.ownRules.records = p.otherRules.records
	p.ownRules.size = p.otherRules.size
	return err
}

// removesSingly reports whether erasures, purges, acks or newer values can have removed records at the source.
func (p *sharedPartition) removesSingly() bool {
	return p.removed.removals != 0 || p.source.KeepLatest > 0
}

// endangeredBelow returns the offset below which the lower limits of the source are about to delete the records. Nobody
// knows how fast a stream grows, so a limit by size or number counts once half of it is used.
func (p *sharedPartition) endangeredBelow(ctx context.Context) (uint64, error) {
	limits := p.source.Retention
	records, bytes := p.otherRules.records, p.otherRules.size
	if p.lower.size && !countsMessages(p.source) {
		var err error
		bytes, err = p.other.storedBytes(ctx)
		if err != nil {
			return 0, err
		}
		records = p.other.end - p.start
	}
	halfUsed := func(used, limit uint64) bool { return limit > 0 && used >= limit/2 }
	crowded := halfUsed(records, limits.GetMaxRecords()) || halfUsed(bytes, limits.GetMaxBytes())
	age := limits.GetMaxAge().AsDuration()
	switch {
	case p.lower.policy, p.lower.size && crowded, p.lower.age && age <= reactionTime:
		return p.fork, nil
	case p.lower.age:
		return p.own.firstSince(ctx, time.Now().Add(reactionTime-age))
	}
	return 0, nil
}

// mustSave reports whether the failback must save one record of the target.
func (p *sharedPartition) mustSave(offset uint64, r *wire.Record, f fate) bool {
	temporary := p.target.KeepLatest > 0 || r.TTL() != 0
	endsItsKey := f == endsKey && temporary
	ends := f == expires || endsItsKey
	switch {
	case ends, p.ownRules.displace(offset, r):
		return false
	case p.lost.Has(offset), p.lower.perKey && p.otherRules.replaced(offset, r):
		return true
	case p.other.has.Has(offset):
		return offset < p.endangered
	case offset >= p.start: // limits delete only the oldest records
		return p.lower.policy || !p.removesSingly()
	case p.ownRules.leaveNoRoom(p.largest):
		return false
	case p.lower.policy, offset < p.formerKept:
		return true
	case p.consumed.Has(offset) && !p.lower.size && p.removed.deletions == 0:
		// Limits and erasures also mark records as consumed.
		return false
	}
	byLimit := offset < p.otherKept || p.otherRules.leaveNoRoom(p.largest)
	return byLimit || !p.removesSingly()
}
