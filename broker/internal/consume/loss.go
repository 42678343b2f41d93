package consume

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Retention deletes records whether consumers have processed them or not. When a consumer reaches such records, the
// replicated state counts them as lost, and one member gets OFFSET_RANGE. The state keeps the range until a member
// confirms that its application has got the error. So if that member ends first, another one is warned.

// noteLostLocked logs and counts unprocessed records in r that retention has deleted. The caller marks them as done.
func (p *Partition) noteLostLocked(c *consumers.Consumer, r consumers.Range, count uint64) {
	if count == 0 {
		return
	}
	p.node.Log.Warn("retention has deleted records that a consumer had not processed",
		zap.String("consumer", c.Name), zap.String("stream", p.part.Stream().Name),
		zap.Uint32("partition", p.part.Number),
		zap.Uint64("first", r.Start), zap.Uint64("last", r.End-1), zap.Uint64("records", count))
	p.commands.Lost(c.ID, r, count)
}

// sumLost returns the range that covers the deleted ranges, and how many records they had. It does not count offsets
// that a recovery has skipped.
func (p *Partition) sumLost(ranges []consumers.Range) (all consumers.Range, count uint64) {
	all, _ = consumers.Sum(ranges)
	for _, r := range ranges {
		count += p.part.Missed(r.Start, r.End)
	}
	return all, count
}

// countLostOnMoveLocked counts the unprocessed records below the log start as lost, when a seek or a commit moves the
// consumer. No member has to be warned then.
func (p *Partition) countLostOnMoveLocked(c *consumers.Consumer, start uint64) {
	if lost, count := p.sumLost(c.Left(0, start)); count > 0 {
		p.noteLostLocked(c, lost, count)
		p.commands.Told(c.ID, lost.End)
	}
}

// Lose skips the deleted records of r for the member that owns the partition. It returns the warning to send to the
// client, or nil.
func (m *Member) Lose(r consumers.Range) *wire.Error {
	p := m.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	g := m.group
	// The owner's commits may not be replicated yet, so g.consumer alone would count committed records as lost.
	lost, count := p.sumLost(g.consumer.Left(max(r.Start, g.committed), r.End))
	if m.gone || lost.Empty() {
		return nil
	}
	p.commands.Done(g.consumer.ID, lost)
	p.noteLostLocked(g.consumer, lost, count)
	defer p.flushLocked()
	if count == 0 {
		// The offsets had no records (see sumLost), so there is nothing to warn of.
		return nil
	}
	return g.lossWarningLocked(m, lost)
}

// loseDeletedLocked makes a queue skip the records below the start of the log. The queue must have a member.
func (g *group) loseDeletedLocked() {
	deleted := consumers.Range{End: g.partition.part.Start()}
	g.loseLocked(deleted, g.queue.Left(deleted))
}

// loseLocked skips the deleted records that no worker holds, and reports the ranges in left as lost.
func (g *group) loseLocked(deleted consumers.Range, left []consumers.Range) {
	p := g.partition
	lost, count := p.sumLost(left)
	g.queue.Pass(deleted, &p.commands)
	if count > 0 {
		p.noteLostLocked(g.consumer, lost, count)
		m := g.memberToWarnLocked()
		m.Client.Warn(g.lossWarningLocked(m, lost))
	}
}

// repeatWarningsLocked warns a member of lost records that no application has confirmed, unless the member that was
// warned is still connected.
func (g *group) repeatWarningsLocked() {
	g.repeatTombstoneWarningLocked()
	if !g.consumer.Untold.Empty() && len(g.members) > 0 && !slices.Contains(g.members, g.warned) {
		m := g.memberToWarnLocked()
		m.Client.Warn(g.lossWarningLocked(m, g.consumer.Untold))
		g.partition.flushLocked()
	}
}

// memberToWarnLocked returns the member to warn of records that cannot be read: if possible, the one that gets the next
// record.
func (g *group) memberToWarnLocked() *Member {
	if g.queue == nil {
		return g.owner
	}
	if w := g.queue.Turn(nowMs()); w != nil {
		return g.memberOf(w)
	}
	return g.members[0]
}

// lossWarningLocked returns the error that warns a member of lost records. The caller sends it.
func (g *group) lossWarningLocked(m *Member, lost consumers.Range) *wire.Error {
	p := g.partition
	g.warned = m
	if !m.Notices { // this client cannot confirm the warning
		g.confirmWarningLocked(m, lost.End)
	}
	message := fmt.Sprintf(
		"stream %q partition %d: retention has deleted offsets %d to %d before consumer %q had processed them",
		p.part.Stream().Name, p.part.Number,
		lost.Start, lost.End-1, g.consumer.Name)
	if !env.CoversAll(p.part.Stream(), g.filters) {
		message += " (some may not match its filter)"
	}
	return &wire.Error{
		Code:    wire.CodeOffsetRange,
		Value:   lost.End,
		Message: message,
		About:   p.part.About("").Or(wire.About{Consumer: g.consumer.Name}),
	}
}

// confirmWarningLocked handles a member's confirmation that its application knows of the lost records below an offset.
func (g *group) confirmWarningLocked(m *Member, below uint64) {
	g.partition.tombstones[g.consumer.ID].confirm(m, below)
	if g.warned == m {
		g.partition.commands.Told(g.consumer.ID, below)
	}
}

// noteSkippedLocked marks the records as done that the filters have left out since the last matching one. Otherwise
// they would count as lost when retention deletes them.
func (g *group) noteSkippedLocked() {
	out := &g.partition.commands
	if g.queue != nil {
		g.queue.NoteSkipped(out)
		return
	}
	if m := g.owner; m != nil && !g.granting {
		skipped := m.Skipped.Load() // read it before Sent, which the member's event loop raises first
		finished := g.processedBelowLocked()
		// The offset may pass the skipped records only if the owner has committed all that it was sent.
		if m.Sent.Load() <= finished && skipped > finished {
			out.Done(g.consumer.ID, consumers.Range{End: skipped})
		}
	}
}
