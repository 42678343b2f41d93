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
	p := m.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	if m.gone { // the error that ends the member is on its way
		return nil
	}
	m.received++
	p.committing = p.committing || c.Outcome == wire.OutcomeDone
	held := false
	switch g := m.group; {
	case c.Stream != p.part.Stream().ID || c.Partition != p.part.Number: // the frame is for another partition
	case c.Outcome == wire.OutcomeNoted: // the member confirms a warning of lost records
		held = true
		g.confirmWarningLocked(m, c.Offset+c.Count)
	case g.queue != nil:
		held = g.queue.Settle(&m.worker, consumers.Range{Start: c.Offset, End: c.Offset + c.Count}, c, nowMs(), &p.commands)
		g.pumpLocked()
		g.startDeadLettersLocked()
	default:
		held = c.Outcome == wire.OutcomeDone && g.commitLocked(m, c.Offset+c.Count)
	}
	// Even a refused frame is counted in the next Settled, so that the client's count of frames matches received.
	if !m.settling {
		m.settling = true
		p.settling = append(p.settling, m)
	}
	p.flushLocked()
	if held {
		return nil
	}
	return &wire.Error{Code: wire.CodeNotHeld, Value: m.received, Message: fmt.Sprintf(
		"the member does not hold all records from offset %d to %d: it took too long, or has answered them before",
		c.Offset, c.Offset+c.Count-1)}
}

// flushLocked starts flush if there is work and flush is not running. While one entry is being replicated, new commands
// collect for the next one.
func (p *Partition) flushLocked() {
	if p.flushing {
		return
	}
	pending := len(p.commands.Entries()) + len(p.settling) + len(p.waiting) + len(p.afterFlush) + len(p.rosters)
	if pending > 0 {
		p.flushing = p.node.Requests.Go(p.flush)
	}
}

// settlement is how many CONSUMED frames of a member the commands of one entry cover.
type settlement struct {
	member *Member
	count  uint64
}

// flush stores the commands in the log of the partition, and tells the members when a majority has them. Each round
// takes all that has collected during the previous one. It returns when a round finds nothing.
func (p *Partition) flush() {
	var answers []settlement
	for {
		p.mu.Lock()
		p.addRostersLocked()
		entries := p.commands.Entries()
		waiting := p.waiting
		after := p.afterFlush
		// Only the leader tracks that a job has begun or was extended, so such frames need no replication.
		needsMajority := p.committing || len(entries)+len(waiting)+len(after) > 0
		answers = answers[:0]
		p.committing = false
		for _, m := range p.settling {
			m.settling = false
			answers = append(answers, settlement{member: m, count: m.received})
		}
		p.commands = consumers.Commands{}
		p.settling = nil
		p.waiting = nil
		p.afterFlush = nil
		done := len(entries)+len(answers)+len(waiting)+len(after) == 0
		p.flushing = !done
		p.mu.Unlock()
		if done {
			return
		}
		var err error
		if needsMajority {
			err = p.replicate(entries)
		}
		for _, w := range waiting {
			w <- err
		}
		if err != nil {
			// The members end without a Settled, and the callbacks are dropped: both would claim that the commands are
			// stored.
			p.failMembers(err)
			continue
		}
		for _, s := range answers {
			s.member.Client.Settled(s.count)
		}
		p.mu.Lock()
		for _, do := range after {
			do()
		}
		p.mu.Unlock()
	}
}

// replicate appends the entries to the log, and returns when a majority has them. If they change nothing, it appends
// nothing, and a majority confirms instead that the state is current. Only flush calls it, so no other entry is in
// flight.
func (p *Partition) replicate(entries [][]byte) error {
	if !p.changedBy(entries) {
		term := p.part.Raft.Group().Term() // a leader of a later term must not apply these commands over newer ones
		if p.part.Confirm(p.node.Ctx) != nil || p.part.Raft.Group().Term() != term {
			return p.part.NotLeader()
		}
		if !p.changedBy(entries) { // Confirm may have applied the entries of another leader
			return p.part.CheckLeads()
		}
	}
	for _, entry := range entries {
		if err := p.part.Raft.Control(entry); err != nil {
			return err
		}
	}
	return nil
}

// changedBy reports whether any of the entries would change the replicated state of the consumers.
func (p *Partition) changedBy(entries [][]byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(entries, p.state.Changes)
}

// failMembers ends all members after their commands were not replicated, because the groups in memory already assume
// that those commands took effect.
func (p *Partition) failMembers(err error) {
	if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrUnknownOutcome) && !errors.Is(err, raft.ErrClosed) {
		p.node.Log.Error("what consumers have done could not be stored",
			zap.String("stream", p.part.Stream().Name), zap.Uint32("partition", p.part.Number), zap.Error(err))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resetLocked(err)
}
