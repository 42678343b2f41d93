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

// Acknowledge handles a member's CONSUMED frame: an ack for a queue, or a commit for a consumer group. Partition.flush
// stores the result in the log of the partition, and then calls Client.Settled. An error means that the member does not
// hold these records; the member can continue.
func (m *Member) Acknowledge(c *wire.Consumed) error {
	a := m.partition
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.gone { // the error that ends the member is on its way
		return nil
	}
	m.received++
	a.committing = a.committing || c.Outcome == wire.OutcomeDone
	held := false
	switch g := m.group; {
	case c.Stream != a.part.Stream().ID || c.Partition != a.part.Number: // the frame is for another partition
	case c.Outcome == wire.OutcomeNoted: // the member confirms a warning of lost records
		held = true
		g.confirmWarningLocked(m, c.Offset+c.Count)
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
		"the member does not hold all records from offset %d to %d: it took too long, or has answered them before",
		c.Offset, c.Offset+c.Count-1)}
}

// flushLocked starts flush if there is work and flush is not running. While one entry is being replicated, new commands
// collect for the next one.
func (a *Partition) flushLocked() {
	if a.flushing {
		return
	}
	pending := len(a.commands.Entries()) + len(a.settling) + len(a.waiting) + len(a.afterFlush) + len(a.rosters)
	if pending > 0 {
		a.flushing = a.node.Requests.Go(a.flush)
	}
}

// settlement is how many CONSUMED frames of a member the commands of one entry cover.
type settlement struct {
	member *Member
	count  uint64
}

// flush stores the commands in the log of the partition, and tells the members when a majority has them. Each round
// takes all that has collected during the previous one. It returns when a round finds nothing.
func (a *Partition) flush() {
	var answers []settlement
	for {
		a.mu.Lock()
		a.addRostersLocked()
		entries := a.commands.Entries()
		waiting := a.waiting
		after := a.afterFlush
		// Only the leader tracks that a job has begun or was extended, so such frames need no replication.
		needsMajority := a.committing || len(entries)+len(waiting)+len(after) > 0
		answers = answers[:0]
		a.committing = false
		for _, m := range a.settling {
			m.settling = false
			answers = append(answers, settlement{member: m, count: m.received})
		}
		a.commands = consumers.Commands{}
		a.settling = nil
		a.waiting = nil
		a.afterFlush = nil
		done := len(entries)+len(answers)+len(waiting)+len(after) == 0
		a.flushing = !done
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
			a.failMembers(err)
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

// replicate appends the entries to the log, and returns when a majority has them. If they change nothing, it appends
// nothing, and a majority confirms instead that the state is current. Only flush calls it, so no other entry is in
// flight.
func (a *Partition) replicate(entries [][]byte) error {
	if !a.changedBy(entries) {
		term := a.part.Raft.Group().Term() // a leader of a later term must not apply these commands over newer ones
		if a.part.Confirm(a.node.Ctx) != nil || a.part.Raft.Group().Term() != term {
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

// changedBy reports whether any of the entries would change the replicated state of the consumers.
func (a *Partition) changedBy(entries [][]byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(entries, a.state.Changes)
}

// failMembers ends all members after their commands were not replicated, because the groups in memory already assume
// that those commands took effect.
func (a *Partition) failMembers(err error) {
	if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrUnknownOutcome) && !errors.Is(err, raft.ErrClosed) {
		a.node.Log.Error("what consumers have done could not be stored",
			zap.String("stream", a.part.Stream().Name), zap.Uint32("partition", a.part.Number), zap.Error(err))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.resetLocked(err)
}
