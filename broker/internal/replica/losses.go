package replica

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Skipped returns the offsets that recoveries have skipped. A partition that is recovered after the loss of replicas
// continues at a higher offset, so that no offset is used twice. The catalog stores each such range as a Loss.
func (p *Partition) Skipped() offsets.Skipped { return p.placed().Skipped() }

// Span returns the number of offsets in [start, end) that no recovery has skipped.
func (p *Partition) Span(start, end uint64) uint64 { return p.placed().Span(start, end) }

// SkippedIn returns the number of offsets in [start, end) that Span leaves out.
func (p *Partition) SkippedIn(start, end uint64) uint64 { return p.placed().SkippedIn(start, end) }

// Missed returns how many records a reader misses if [start, end) is deleted before it reads them. A range that
// consists only of skipped offsets counts as one record until the loss is dismissed, so that the reader is still told.
func (p *Partition) Missed(start, end uint64) uint64 {
	undismissed := func(l catalog.Loss) bool { return !l.Dismissed && max(start, l.Start) < min(end, l.End) }
	if count := p.Span(start, end); count > 0 || !slices.ContainsFunc(p.placed().Losses, undismissed) {
		return count
	}
	return 1
}

// CountCorrupt returns how many offsets the catalog knows to be corrupt on all replicas.
func (p *Partition) CountCorrupt() (count uint64) {
	for _, l := range p.placed().Losses {
		if !l.Skipped() {
			count += l.End - l.Start
		}
	}
	return count
}

// placed returns the catalog's entry for the partition. If the stream is deleted, it returns the entry from when the
// replica was opened.
func (p *Partition) placed() *catalog.Partition {
	return cmp.Or(p.PlaceIn(p.replicas.Catalog.State()), &p.opened)
}

// OffsetsOfNewest returns how many offsets the newest count records span, including skipped offsets between them.
func (p *Partition) OffsetsOfNewest(count uint64) uint64 { return p.Skipped().Width(p.High(), count) }

// afterSkippedRange returns the offset after the skipped range at the reader's position, if the reader may jump over that range.
// Otherwise it returns the position. The log has one empty entry for every 2^32 skipped offsets, and small reads would
// pass these one at a time.
func (r *Reader) afterSkippedRange() uint64 {
	p := r.part
	at := r.next
	for _, l := range p.placed().Losses {
		if !l.Skipped() || at < l.Start || at >= l.End || at < p.Start() {
			continue
		}
		// A mirror notes a gap before it stores it. If it is promoted in between, new records get those offsets.
		stored := l.End <= p.High() && l.End-l.Start > math.MaxUint32
		if stored && (l.Dismissed || r.countsOnly) {
			at = l.End
		}
	}
	return at
}

// limitBeforeLoss shortens a read of [from, limit) so that it ends before the next skipped range, and returns the new limit.
// If from is inside such a range, it returns a *ReadError. After an operator has dismissed the loss, the range is an
// ordinary gap.
func (p *Partition) limitBeforeLoss(from, limit uint64) (uint64, error) {
	for _, l := range p.placed().Losses {
		switch {
		case !l.Skipped() || l.End <= from || limit <= max(from, l.Start) || l.Dismissed: // it does not concern this read
		case from < l.Start:
			return l.Start, nil
		case from >= p.Start():
			// from is inside the range. Below the log start there is no such error: the range counts as deleted.
			return from, p.skippedError(from, l)
		}
	}
	return limit, nil
}

// LostSince returns a *ReadError if a recovery may have lost records from an offset on, unless that is dismissed or
// retention would have deleted them. It does not block.
func (p *Partition) LostSince(from storage.Offset) error {
	for _, l := range slices.Backward(p.placed().Losses) {
		if l.Skipped() && !l.Dismissed && l.End > max(uint64(from), p.Start()) {
			return p.skippedError(l.Start, l)
		}
	}
	return nil
}

func (p *Partition) skippedError(from uint64, l catalog.Loss) error {
	message := fmt.Sprintf(
		"%v: any records from offset %d on were lost with their replicas: the partition continues at offset %d",
		p, l.Start, l.End)
	if l.Cause == catalog.LostCorruptAtSource {
		message = fmt.Sprintf("%v: offsets %d to %d were corrupt, so the restored backup lacks them", p, l.Start,
			l.End-1)
	}
	return &ReadError{
		Why:       Lost,
		Start:     from,
		End:       l.End,
		ForClient: &wire.Error{Code: wire.CodeDataLoss, Value: l.End, About: p.About(""), Message: message},
	}
}

// MayLeaveOut returns nil if corrupt records may become an ordinary gap: no replica has a good copy, and an operator
// has dismissed the loss. Otherwise it returns an error that wraps c. It may block.
func (p *Partition) MayLeaveOut(c *storage.CorruptError) error {
	start := uint64(max(c.Start, p.Raft.LocalStart()))
	end := uint64(c.End)
	switch l := p.placed().LossOf(start, end); {
	case l != nil && !l.Dismissed:
		return fmt.Errorf("records are lost; to continue without them, run `tidewire partition dismiss %s %d`: %w",
			p.Stream().Name, p.Number, c)
	case l == nil || p.goodCopyFrom(start, end) < end:
		// The catalog has no such loss, or another replica may have a good copy of a part of the range.
		return c
	}
	return nil
}

// repairState returns the repair state of a corrupt range. Without other replicas, the range is lost.
func (p *Partition) repairState(r DamagedRange) RepairState {
	if !p.hasCopies() {
		return RepairLost
	}
	return p.Damage.stateOf(r)
}

// noteLossesEvery is how often the node looks for lost records that the catalog does not know.
const noteLossesEvery = 2 * time.Second

// NoteLosses stores corrupt ranges without a good copy in the catalog, until the node stops.
func (rs *Replicas) NoteLosses() {
	for range rs.Every(noteLossesEvery) {
		for _, p := range rs.Partitions.All() {
			for _, r := range p.Damage.RangesFrom(p.Raft.LocalStart()) {
				if p.repairState(r) == RepairLost && !p.noteLoss(uint64(r.start), uint64(r.end)) {
					break
				}
			}
		}
	}
}

// noteLoss stores in the catalog that [start, end) is corrupt without a good copy. It returns false if that fails. It
// may block.
func (p *Partition) noteLoss(start, end uint64) bool {
	rs := p.replicas
	if start >= end || p.Gone.Load() || p.Joining.Load() || p.placed().LossOf(start, end) != nil {
		return true
	}
	ctx, cancel := context.WithTimeout(rs.Ctx, goodCopyTime) // a reader may be waiting
	defer cancel()
	err := rs.Catalog.NoteCorruption(ctx, p.Group, start, end)
	if err != nil {
		rs.Log.Debug("the catalog learns of lost records later", zap.Stringer("partition", p), zap.Error(err))
	}
	return err == nil
}

// knownLost reports whether the record at an offset is known to be lost. It implements raft.PartitionConfig.Lost.
func (p *Partition) knownLost(o storage.Offset) bool {
	l := p.placed().LossOf(uint64(o), uint64(o)+1)
	return l != nil && (!l.Partly || p.Damage.Touches(o, o+1))
}
