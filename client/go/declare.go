package client

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// This file decides what a member sends in the CONSUME for each partition. memberPart.join holds the join mode. It
// usually begins as JoinDeclare, becomes JoinAdded once the member must not change the consumer, and JoinAgain once the
// partition has accepted the member. The comment of package broker/internal/consume/define explains the modes, and a
// consumer's ID and revision.

// declaration is what a member knows of its consumer's definition. A member declares the consumer when it joins: its
// first CONSUME has its filters and settings, with which the cluster creates or changes the consumer. The leader
// answers with STORED, which has the definition that now holds. member.mu guards it.
type declaration struct {
	definition    wire.ConsumerConfig // the definition from the last STORED; until then, the member's own
	id, revision  uint64              // from the last STORED; 0 unless the catalog has the consumer
	start         *wire.Start         // the start that the application asked for; nil if no stream matched when it joined
	gotDefinition bool                // the leader of some partition has sent STORED
	overruled     bool                // somebody has changed a setting that this member declared

	declaring  []*memberSession // the sessions that have sent CONSUME before the first STORED
	declaredAt time.Time        // when the last of them sent it
}

// declareTimeout is how long a member waits for the answer to its declaration, before it also tries another node.
const declareTimeout = 3 * time.Second

// awaitDeclarationLocked blocks until the session may send its CONSUME. Only one session at a time declares the
// consumer, and the others then join by its ID: a second declaration could arrive after an operator's change, and undo
// it. The function releases member.mu while it waits.
func (s *memberSession) awaitDeclarationLocked() {
	m := s.p.m
	for m.err == nil && !m.gotDefinition {
		m.declaring = slices.DeleteFunc(m.declaring, func(other *memberSession) bool { return !other.live })
		wait := declareTimeout - time.Since(m.declaredAt)
		if slices.ContainsFunc(m.declaring, func(other *memberSession) bool { return other.cn == s.cn }) {
			wait = declareTimeout // this node already has a declaration, so a second one would not be faster
		} else if len(m.declaring) == 0 || wait <= 0 {
			m.declaring = append(m.declaring, s)
			m.declaredAt = time.Now()
			return
		}
		changed := m.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(wait):
		}
		m.mu.Lock()
	}
}

// isChangeNotice reports whether an ERROR only says how a CONSUME has changed its consumer. The answer follows it.
func isChangeNotice(e *wire.Error) bool {
	return e.Code == wire.CodeConsumerExists && e.Bits&(wire.ErrorEndsCorr|wire.ErrorEndsConnection) == 0
}

// noteChangeLocked records and logs how joining has changed the consumer.
func (m *member) noteChangeLocked(how string) {
	if m.lastChangeNotice != how { // every partition sends the same notice
		m.lastChangeNotice = how
		m.c.cfg.logger.Warn(how)
	}
}

// adoptLocked updates the member's definition of the consumer from a STORED.
func (m *member) adoptLocked(frame *wire.Stored) {
	if frame.Revision >= m.revision { // partitions follow a change at different times
		m.definition = frame.Config
		m.id = frame.ID
		m.revision = frame.Revision
	}
}

// handleStoredLocked handles a STORED frame, in which the leader sends the consumer's definition and committed offset.
// The first one also wakes the sessions that wait in awaitDeclarationLocked.
func (s *memberSession) handleStoredLocked(frame *wire.Stored) {
	m := s.p.m
	m.adoptLocked(frame)
	s.p.consumerID = frame.ID
	s.p.sourceGeneration = frame.Generation
	s.p.leaderCommitted = frame.Committed
	s.p.committedTime = frame.Time
	s.gotStored = true
	m.overruled = m.overruled || overrules(&frame.Config, &m.request)
	if !m.gotDefinition {
		m.gotDefinition = true
		m.declaring = nil
		m.changedLocked()
	}
}

// prepareConsumeLocked returns the CONSUME for the partition, and sets p.afterWaiting. A member declares its consumer
// only once, because an operator or a newer application may have changed or removed the consumer since.
func (p *memberPart) prepareConsumeLocked(credit uint64) wire.Consume {
	m := p.m
	q := p.m.request
	q.Stream = p.stream.id
	q.Partition = p.number
	q.Start = p.start
	q.Credit = credit
	q.Shared = true
	if creates := !m.joined && m.id == 0; creates && m.start != nil {
		// This CONSUME may create the consumer, and its start then applies to all of the consumer's streams. So send
		// the start that the application asked for, even if this partition's stream appeared later and has another
		// p.start.
		q.Start = *m.start
	}
	if p.join != wire.JoinDeclare {
		// Send the consumer as the member last saw it. If it has expired, the node creates it again from these values.
		q.Config = m.definition
		q.Config.Kind = m.request.Config.Kind
		q.Config.Filters = m.request.Config.Filters
		q.Keep = 0
		q.Join = p.join
		q.Committed = p.leaderCommitted
		q.Time = p.committedTime
		q.ID = cmp.Or(p.consumerID, m.id)
		q.Revision = m.revision
	}
	// An ID before any partition has accepted the member comes from declareWaiting. Another consumer with this name may
	// have got the stream since. If the node then refuses the ID, the member declares again (declareAgainLocked).
	p.afterWaiting = q.ID != 0 && !m.joined
	p.kind.completeConsume(&q)
	return q
}

var errDefinitionUnknown = errors.New("no other partition has told yet whether the consumer has changed")

// chooseJoinModeLocked sets p.join, the mode of the next CONSUME. It returns false if the member must wait first.
// There is a choice only in a partition that has never accepted the member, for example because it was down:
//
//   - If the catalog has the consumer, the member only joins it.
//   - If only partitions have the consumer (see wire.Stored), the member declares it here too, but only while another
//     partition shows that the declaration still holds. It waits up to its session time for that evidence, and
//     otherwise joins without changing the consumer.
func (p *memberPart) chooseJoinModeLocked() bool {
	m := p.m
	if p.join == wire.JoinDeclare && m.id != 0 { // the catalog has the consumer
		p.join = wire.JoinAdded
	}
	if p.join != wire.JoinDeclare || !m.joined {
		return true // the member declares nothing, or this is its first declaration
	}

	// Only partitions have the consumer, and another one has accepted the member. Look for evidence that nobody has
	// changed the consumer since.
	otherIsCurrent := false // another partition has a live session that has received the definition
	otherMayReturn := false // another partition has accepted the member before, and may do so again
	for _, other := range m.parts {
		s := other.session
		otherIsCurrent = s != nil && s.ready && s.gotStored
		if otherIsCurrent {
			break
		}
		otherMayReturn = otherMayReturn || other.join == wire.JoinAgain
	}
	if !otherIsCurrent && otherMayReturn && !m.overruled {
		// There is no evidence yet, but it may come. An overruled member does not wait: it will not declare in any
		// case.
		if p.waitingSince.IsZero() {
			p.waitingSince = time.Now()
		}
		if time.Since(p.waitingSince) < m.request.Session {
			return false
		}
	}
	p.waitingSince = time.Time{}
	if !otherIsCurrent || m.overruled { // a declaration could undo somebody's change
		p.join = wire.JoinAdded
	}
	return true
}

// overrules reports whether the consumer's definition differs in a setting that q declares. A q whose settings are all
// zero declares none, so nothing overrules it.
func overrules(actual *wire.ConsumerConfig, q *wire.Consume) bool {
	c := &q.Config
	unchanged := map[wire.SettingBits]bool{
		wire.SettingAckWait:       actual.AckWait == wholeMs(c.AckWait),
		wire.SettingMaxDeliveries: actual.MaxDeliveries == c.MaxDeliveries,
		wire.SettingBackoff: slices.EqualFunc(actual.Backoff, c.Backoff, func(a, b time.Duration) bool {
			return a == wholeMs(b)
		}),
		wire.SettingDeadLetter: actual.DeadLetter == c.DeadLetter,
		wire.SettingExpire:     actual.Expire == wholeMs(c.Expire),
	}
	for bit, same := range unchanged {
		declared := q.Keep&bit == 0 // Keep has the settings that the member leaves as they are stored
		if !same && declared {
			// The first difference decides: the result is true, unless all settings of q are zero.
			allUnset := new(wire.ConsumerConfig).Unset()
			return c.Unset() != allUnset
		}
	}
	return false
}
