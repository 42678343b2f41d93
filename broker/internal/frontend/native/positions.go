package native

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// groupReader is the state with which a member of a consumer group reads the partition that it owns.
// Only its session's loop uses it.
type groupReader struct {
	cursor       *cursor // nil while it does not own the partition
	grantedAt    uint64  // the offset at which it got the partition
	reserved     int64   // bytes that a read under way may return
	awaitsCredit bool    // the cursor waits for credit

	recalled         bool          // the node has asked the member to return the partition
	rebalanceTimeout time.Duration // how long another member waits for a recalled partition
}

// Grant implements consume.Client.
func (m *consumption) Grant(at uint64) { m.post(func() { m.begin(at) }) }

// begin tells the client that the partition belongs to it, and begins to read.
func (m *consumption) begin(at uint64) {
	s := m.session
	s.out = wire.Ownership{Change: wire.OwnershipGranted, Offset: at}.AppendTo(s.output(), m.corr)
	m.recalled = false
	m.awaitsCredit = false
	if start := m.part.Start(); at < start {
		// Retention has deleted the records from the granted offset to the log start.
		m.skipDeleted(consumers.Range{Start: at, End: start})
		at = start
	}
	m.member.Skipped.Store(at)
	m.member.Sent.Store(at)
	m.grantedAt = at
	// A recall may have come between Grant and this call. Then the member only has to return the partition.
	if !m.member.Recalled() {
		m.readFrom(at)
	}
}

// readFrom starts a cursor for the member at the given offset.
func (m *consumption) readFrom(at uint64) {
	s := m.session
	c := &cursor{
		session: s,
		part:    m.part,
		sink:    m,
		corr:    m.corr,
		filter:  filterOf(m.member.Reads()),
		start:   wire.Start{From: wire.FromOffset, Value: at},
	}
	if m.member.Share != nil {
		c.sink = sharedBudget{m}
	}
	c.located = true
	c.next = at
	c.announced = at
	c.reader = m.part.Reader(at)
	m.cursor = c
	s.cursors++
	c.feed()
}

// Recall implements consume.Client.
func (m *consumption) Recall() {
	m.post(func() {
		m.stop()
		m.recalled = true
		m.session.out = wire.Ownership{Change: wire.OwnershipRecalled}.AppendTo(m.session.output(), m.corr)
	})
}

// skipDeleted skips records that retention has deleted, and tells the client.
func (m *consumption) skipDeleted(r consumers.Range) {
	if notice := m.member.Lose(r); notice != nil {
		m.session.out = notice.AppendFor(m.session.output(), m.corr, m.session.features)
	}
}

// stop ends reading.
func (m *consumption) stop() {
	if m.cursor != nil {
		m.cursor.end()
		m.cursor = nil
		m.session.cursors--
		if m.member.Share != nil {
			m.member.Share.Pass()
		}
	}
}

// ownership serves OWNERSHIP, with which a member rewinds its cursor or returns its partition.
func (s *session) ownership(f wire.Frame) error {
	var o wire.Ownership
	if err := o.Decode(f.Body); err != nil {
		return err
	}
	m, ok := s.conversations[f.Corr].(*consumption)
	if ok && o.Change == wire.OwnershipRewound && m.member.Share != nil {
		// The echo marks the point in the output after which the records come from the new offset.
		s.out = o.AppendTo(s.output(), m.corr)
		s.costly = true
		if c := m.cursor; c != nil {
			m.stop()
			// The member cannot rewind to before its grant, nor skip records that it has not been sent.
			m.readFrom(min(max(o.Offset, m.grantedAt), c.next))
		}
		return nil
	}
	if !ok || o.Change != wire.OwnershipReturned {
		s.refuseMisplaced(f.Corr, &wire.Error{
			Code:    wire.CodeState,
			Bits:    wire.ErrorEndsCorr,
			Message: "OWNERSHIP: there is nothing to return",
		})
		return nil
	}
	m.stop()
	m.recalled = false
	m.member.Returned()
	return nil
}

// hasCredit implements sink.
func (m *consumption) hasCredit() bool { return m.credit > 0 }

// room implements sink.
func (m *consumption) room() int { return int(max(m.credit-m.reserved, 0)) }

// starved implements sink.
func (m *consumption) starved(*cursor) { m.awaitsCredit = true }

// reserve implements sink.
func (m *consumption) reserve(bytes int) { m.reserved += int64(bytes) }

// release implements sink.
func (m *consumption) release(bytes int) { m.reserved -= int64(bytes) }

// feedWaiting implements sink.
func (m *consumption) feedWaiting() { m.feed() }

// feed has the cursor continue after it got credit.
func (m *consumption) feed() {
	if c := m.cursor; c != nil && m.awaitsCredit && c.state == cursorStarved && m.room() > 0 {
		m.awaitsCredit = false
		c.state = cursorIdle
		c.feed()
	}
}

// frameSent implements sink.
func (m *consumption) frameSent(c *cursor, size int) bool {
	m.spendCredit(size)
	m.member.Sent.Store(max(m.member.Sent.Load(), c.next))
	return true
}

// spendCredit subtracts a frame that was sent from the member's credit.
func (m *consumption) spendCredit(size int) {
	m.session.releaseCredit(min(int64(size), max(m.credit, 0)))
	m.credit -= int64(size)
}

// caughtUp implements sink.
func (m *consumption) caughtUp(c *cursor) bool {
	// Every record below next was sent or filtered out.
	m.member.Skipped.Store(c.next)
	return true
}

// failed implements sink. The client is told of records that cannot be read, and the cursor continues after them.
func (m *consumption) failed(c *cursor, err error, skipped bool) bool {
	s := m.session
	we := *s.server.WireError(env.Concerning(err, m.about))
	gap := replica.AsReadError(err)
	if gap.Why == replica.Damaged {
		// Only the leader serves a consumer, so the client cannot read the corrupt records from another replica. The
		// node tries to hand the leadership over, and the client joins again at the next leader.
		m.part.YieldIfDamaged(err)
		we = wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: we.Message}
	}
	if !skipped {
		m.fail(&we)
		return false
	}
	m.member.Sent.Store(max(m.member.Sent.Load(), c.next))
	if gap.Why == replica.Deleted {
		m.skipDeleted(consumers.Range{Start: gap.Start, End: gap.End})
	} else {
		s.out = we.AppendFor(s.output(), m.corr, s.features)
	}
	return true
}
