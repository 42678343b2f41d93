package consume

import (
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Acknowledge takes what the member says about records that it got: the ack of a queue, or a commit. Partition.flush
// stores that in the log of the partition, and then calls Client.Settled. The error says that the member does not hold
// the records; it continues.
func (m *Member) Acknowledge(c *wire.Consumed) error {
	a := m.of
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.gone { // the error that ends the member is on its way
		return nil
	}
	m.received++
	a.committing = a.committing || c.Outcome == wire.OutcomeDone
	held := false
	switch g := m.group; {
	case c.Stream != a.part.Stream().ID || c.Partition != a.part.Number:
	case c.Outcome == wire.OutcomeNoted:
		held = true
		g.notedLocked(m, c.Offset+c.Count)
	case g.queue != nil:
		held = g.queue.Settle(&m.worker, consumers.Range{Start: c.Offset, End: c.Offset + c.Count}, c, nowMs(), &a.commands)
		g.pumpLocked()
		g.startDeadLettersLocked()
	default:
		held = c.Outcome == wire.OutcomeDone && g.commitLocked(m, c.Offset+c.Count)
	}
	if !m.settling {
		m.settling = true
		a.settling = append(a.settling, m)
	}
	a.flushLocked()
	if held {
		return nil
	}
	return &wire.Error{Code: wire.CodeNotHeld, Value: m.received, Message: fmt.Sprintf(
		"the member does not hold all records from offset %d to %d: it took too long, or has answered them before", c.Offset, c.Offset+c.Count-1)}
}

// flushLocked has the commands go to Raft. While an entry is under way, the next one gathers.
func (a *Partition) flushLocked() {
	if !a.flushing && len(a.commands.Entries())+len(a.settling)+len(a.waiting)+len(a.after)+len(a.rosters) > 0 {
		a.flushing = a.consumers.Requests.Go(a.flush)
	}
}

// settlement is how many CONSUMED frames of a member the commands of one entry cover.
type settlement struct {
	member *Member
	count  uint64
}

// flush stores the commands in the log of the partition, and tells the members when a majority has them.
func (a *Partition) flush() {
	var answers []settlement
	for {
		a.mu.Lock()
		a.addRostersLocked()
		entries := a.commands.Entries()
		waiting := a.waiting
		after := a.after
		needsMajority := a.committing || len(entries)+len(waiting)+len(after) > 0 // only the leader notes that a job begins or is extended
		answers = answers[:0]
		a.committing = false
		for _, m := range a.settling {
			m.settling = false
			answers = append(answers, settlement{m, m.received})
		}
		a.commands = consumers.Commands{}
		a.settling = nil
		a.waiting = nil
		a.after = nil
		a.flushing = len(entries)+len(answers)+len(waiting)+len(after) > 0
		done := !a.flushing
		a.mu.Unlock()
		if done {
			return
		}
		var err error
		if needsMajority {
			err = a.replicate(entries)
		}
		for _, w := range waiting {
			w <- err
		}
		if err != nil {
			a.failed(err)
			continue
		}
		for _, s := range answers {
			s.member.Client.Settled(s.count)
		}
		a.mu.Lock()
		for _, do := range after {
			do()
		}
		a.mu.Unlock()
	}
}

// replicate returns when a majority has the result of the entries. If they change nothing, it appends nothing to the
// log, and a majority confirms instead that the state is current. Only flush calls it, so no other entry is on its way.
func (a *Partition) replicate(entries [][]byte) error {
	if !a.changedBy(entries) {
		term := a.part.Raft.Group().Term() // a leader of a later term must not apply these commands over newer ones
		if a.part.Confirm(a.consumers.Ctx) != nil || a.part.Raft.Group().Term() != term {
			return a.part.NotLeader()
		}
		if !a.changedBy(entries) { // Confirm may have applied the entries of another leader
			return a.part.CheckLeads()
		}
	}
	for _, entry := range entries {
		if err := a.part.Raft.Control(entry); err != nil {
			return err
		}
	}
	return nil
}

func (a *Partition) changedBy(entries [][]byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(entries, a.state.Changes)
}

// failed ends all members after their commands were not replicated, as the groups have gone on without them.
func (a *Partition) failed(err error) {
	if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrUnknownOutcome) && !errors.Is(err, raft.ErrClosed) {
		a.consumers.Log.Error("what consumers have done could not be stored", zap.String("stream", a.part.Stream().Name), zap.Uint32("partition", a.part.Number), zap.Error(err))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.resetLocked(err)
}
