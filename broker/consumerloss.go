package broker

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Retention deletes records whether consumers have finished them or not. When a consumer comes to such records, the state counts them, and one
// member gets OFFSET_RANGE. The state keeps the range until a member confirms that its program knows of it. So a member that ends before
// that does not take the news with it.

// noteLostLocked counts unfinished records of a consumer that retention has deleted. They lie in r. The caller finishes them.
func (a *attendance) noteLostLocked(c *consumers.Consumer, r consumers.Range, count uint64) {
	if count == 0 {
		return
	}
	a.node.log.Warn("retention has deleted records that a consumer had not finished", zap.String("consumer", c.Name), zap.String("stream", a.part.stream().Name),
		zap.Uint32("partition", a.part.number), zap.Uint64("first", r.Start), zap.Uint64("last", r.End-1), zap.Uint64("records", count))
	if a.node.allRead(cluster.FormatLosses) == nil {
		a.commands.Lost(c.ID, r, count)
	}
}

// noteToldLocked notes that somebody knows of the lost records below an offset.
func (a *attendance) noteToldLocked(id, below uint64) {
	if a.node.allRead(cluster.FormatLosses) == nil {
		a.commands.Told(id, below)
	}
}

// lose gives up the deleted records of r, while the member owns the partition. It returns the error that tells the client, or nil.
func (m *member) lose(r consumers.Range) *wire.Error {
	a := m.of
	a.mu.Lock()
	defer a.mu.Unlock()
	g := m.group
	lost, count := consumers.Sum(g.consumer.Left(max(r.Start, g.position), r.End))
	if m.gone || count == 0 {
		return nil
	}
	a.commands.Done(g.consumer.ID, lost)
	a.noteLostLocked(g.consumer, lost, count)
	defer a.flushLocked()
	return g.noticeLocked(m, lost)
}

// loseDeletedLocked has a queue give up the records below the start of the log. It must have a member.
func (g *group) loseDeletedLocked() {
	a := g.attendance
	deleted := consumers.Range{End: uint64(a.part.raft.LogStart())}
	lost, count := consumers.Sum(g.queue.Left(deleted))
	g.queue.Pass(deleted, &a.commands)
	if count > 0 {
		a.noteLostLocked(g.consumer, lost, count)
		m := g.listenerLocked()
		m.client.warn(g.noticeLocked(m, lost))
	}
}

// retellLocked tells a member of lost records that no program knows of, unless one that was told is still there.
func (g *group) retellLocked() {
	if !g.consumer.Untold.Empty() && len(g.members) > 0 && !slices.Contains(g.members, g.told) {
		m := g.listenerLocked()
		m.client.warn(g.noticeLocked(m, g.consumer.Untold))
		g.attendance.flushLocked()
	}
}

// listenerLocked returns the member that learns of records that cannot be read: if possible, the one that gets the next record.
func (g *group) listenerLocked() *member {
	if g.queue == nil {
		return g.owner
	}
	if w := g.queue.Turn(nowMs()); w != nil {
		return g.memberOf(w)
	}
	return g.members[0]
}

// noticeLocked returns the error that tells a member of lost records. The caller sends it.
func (g *group) noticeLocked(m *member, lost consumers.Range) *wire.Error {
	a := g.attendance
	if g.told = m; !m.notices {
		g.notedLocked(m, lost.End)
	}
	message := fmt.Sprintf("stream %q partition %d: retention has deleted offsets %d to %d before consumer %q had finished them", a.part.stream().Name, a.part.number,
		lost.Start, lost.End-1, g.consumer.Name)
	if !coversAll(a.part.stream(), g.filters) {
		message += " (some may not match its filter)"
	}
	return &wire.Error{Code: wire.CodeOffsetRange, Value: lost.End, Message: message}
}

// notedLocked takes a member's word that its program knows of the lost records below an offset.
func (g *group) notedLocked(m *member, below uint64) {
	if g.told == m {
		g.attendance.noteToldLocked(g.consumer.ID, below)
	}
}

// noteSkippedLocked finishes the records that the filters have left out since the last one that the consumer wants. Otherwise they would count as
// lost when retention deletes them.
func (g *group) noteSkippedLocked() {
	out := &g.attendance.commands
	if g.queue != nil {
		g.queue.NoteSkipped(out)
		return
	}
	if m := g.owner; m != nil && !g.granting {
		skipped, finished := m.skipped.Load(), g.finishedLocked() // before sent, which its loop raises first
		if m.sent.Load() <= finished && skipped > finished {
			out.Done(g.consumer.ID, consumers.Range{End: skipped})
		}
	}
}
