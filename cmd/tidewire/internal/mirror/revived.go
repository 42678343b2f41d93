package mirror

import (
	"context"
	"crypto/sha256"

	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file checks whether a failback would revive records: keep some that the new primary has dropped.
//
// The old primary still has the records that the new one has dropped since the fork. As a standby, it drops them
// only for a cause that it can copy: the new primary's current settings, its current records, and its acks. The
// original cause may be gone, such as a rollup that has expired, or a limit that was raised again.

// checkRevived returns a lackError if the target, once it has caught up as a standby, would keep a record that its
// source has dropped.
func (c *comparison) checkRevived(ctx context.Context) error {
	oldPrimary, err := c.to.history(ctx, c.target, c.note)
	if err != nil {
		return atTarget(err)
	}
	newPrimary, err := c.from.history(ctx, c.source, c.note)
	if err != nil {
		return atSource(err)
	}
	removed, err := c.from.removals(ctx, c.source)
	if err != nil {
		return atSource(err)
	}
	// Swap the sides, to find what the target has and the source lacks. But apply the settings of the source, which the
	// target gets as a standby.
	back := c.reversed()
	back.source = c.source
	for i, oldRange := range oldPrimary.Ranges[:min(len(oldPrimary.Ranges), len(newPrimary.Ranges), len(removed))] {
		newRange := newPrimary.Ranges[i]
		p := &heldPartition{comparison: back, number: i, end: newRange.End, held: offsets.Set{offsets.Range(newRange)}}
		hasGaps := removed[i].removals != 0 || c.source.KeepLatest > 0
		holdsAll := !hasGaps && newRange.Start <= oldRange.Start
		if oldRange.Start >= oldRange.End || holdsAll {
			continue
		}
		readOld := oldPrimary.reader(ctx, i, atTarget)
		readNew := newPrimary.reader(ctx, i, atSource)
		if err := p.checkRevived(ctx, oldRange, hasGaps, readOld, readNew); err != nil {
			return err
		}
	}
	return nil
}

// checkRevived checks one partition for revived records. p describes what the new primary holds, and ours is the
// offset range of the old primary.
func (p *heldPartition) checkRevived(ctx context.Context, ours Range, hasGaps bool, readOld, readNew reader) error {
	kept, err := p.keptFrom(ctx)
	if err != nil {
		return err
	}
	if !hasGaps && p.held[0].Start <= max(kept, ours.Start) {
		// The new primary lacks only records that retention deletes at the old primary too.
		return nil
	}
	rules, err := standbyRulesOf(p.source)
	needsScan := hasGaps || countsMessages(p.source)
	if err == nil && needsScan {
		err = p.scanRecords(ctx, readNew, rules.add)
	}
	if err != nil {
		return err
	}
	consumed, err := p.consumed(ctx)
	if err != nil {
		return err
	}
	// The offsets that only the old primary has, except for those that acks or retention will remove there too.
	gaps := offsets.Set{offsets.Range(ours)}.Without(p.held).Without(consumed).Without(offsets.Set{{End: kept}})
	type survivor struct{ offset, size uint64 }
	survivors := make(map[[sha256.Size]byte]survivor) // the newest of each key, if the stream is compacted
	if err := eachFate(gaps, readOld, func(offset uint64, r *wire.Record, f fate) error {
		// In a stream that is not compacted, all records share the zero key, so the map keeps only the newest record.
		var key [sha256.Size]byte
		if p.source.KeepLatest > 0 {
			key = keyOf(r)
		}
		if f == lasts && !rules.displaces(offset, r) {
			survivors[key] = survivor{offset: offset, size: uint64(natssize.Record(r))}
		} else if f == endsKey && p.source.KeepLatest > 0 {
			delete(survivors, key)
		}
		return nil
	}); err != nil {
		return err
	}
	for _, last := range survivors { // limits drop the oldest first, so the newest one decides
		// A limit drops the oldest records, so it can explain a missing record only if that is older than all that are
		// held.
		belowAllHeld := len(p.held) > 0 && last.offset < p.held[0].Start
		if !belowAllHeld || !rules.leavesNoRoom(last.size) {
			return p.lackErrorAt(last.offset)
		}
	}
	return nil
}

// consumed returns what acks and limits have removed from a work queue or an interest stream at the new primary. Call it
// after the scan, during which clients ack.
func (p *heldPartition) consumed(ctx context.Context) (consumed offsets.Set, err error) {
	if p.source.RemovesFinished == "" {
		return nil, nil
	}
	removed, err := p.to.removals(ctx, p.target)
	if err == nil {
		err = consumed.UnmarshalText(removed[p.number].consumed)
	}
	return consumed, atSource(err)
}

// scanRecords calls add for each record of the new primary, and rebuilds p.held. It also reads what clients publish
// meanwhile, because those records may have displaced older ones.
func (p *heldPartition) scanRecords(ctx context.Context, read reader, add func(uint64, *wire.Record, fate)) error {
	next := p.held[0]
	p.held = nil
	for pass := 0; pass < keysPasses && next.Start < next.End; pass++ {
		if err := eachFate(offsets.Set{next}, read, func(offset uint64, r *wire.Record, f fate) error {
			p.held.Append(offsets.Range{Start: offset, End: offset + 1})
			add(offset, r, f)
			return nil
		}); err != nil {
			return err
		}
		now, _, err := p.to.ranges(ctx, p.target)
		if err != nil {
			return atSource(err)
		}
		next = offsets.Range{Start: next.End, End: now[p.number].End}
	}
	return nil
}
