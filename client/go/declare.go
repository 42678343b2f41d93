package client

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// declaration is what a member knows of its consumer's definition. A member declares the consumer when it joins: its
// first CONSUME has its filters and settings, with which the cluster creates or changes the consumer. The leader
// answers with STORED, which has the definition that now holds. member.mu guards it.
type declaration struct {
	stored       wire.ConsumerConfig // the definition from the last STORED; until then, the member's own
	id, revision uint64              // from the last STORED; 0 unless the catalog has the consumer
	start        *wire.Start         // the start that the application asked for; nil if no stream matched when it joined
	gotStored    bool                // a leader has sent STORED
	overruled    bool                // somebody has changed a setting that this member declared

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
	for m.err == nil && !m.gotStored {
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
func (m *member) adoptLocked(stored *wire.Stored) {
	if stored.Revision >= m.revision { // partitions follow a change at different times
		m.stored = stored.Config
		m.id = stored.ID
		m.revision = stored.Revision
	}
}

// storedLocked handles STORED, in which the leader sends the consumer's definition and committed offset.
func (s *memberSession) storedLocked(stored *wire.Stored) {
	m := s.p.m
	m.adoptLocked(stored)
	s.p.consumerID = stored.ID
	s.p.leaderCommitted = stored.Committed
	s.p.storedBy = stored.Time
	s.gotStored = true
	m.overruled = m.overruled || overrules(&stored.Config, &m.request)
	if !m.gotStored {
		m.gotStored = true
		m.declaring = nil
		m.changedLocked()
	}
}

// consumeLocked returns the CONSUME for the partition. A member declares its consumer only once, because an
// operator or a newer application may have changed or removed it since.
func (p *memberPart) consumeLocked(credit uint64) wire.Consume {
	m := p.m
	q := p.m.request
	q.Stream = p.stream.id
	q.Partition = p.number
	q.Start = p.start
	q.Credit = credit
	q.Shared = true
	if creates := !m.joined && m.id == 0; creates && m.start != nil {
		q.Start = *m.start // it holds for all streams, also if this one is newer than the call
	}
	if p.join != wire.JoinDeclare {
		q.Config = m.stored
		q.Config.Kind = m.request.Config.Kind
		q.Config.Filters = m.request.Config.Filters
		q.Keep = 0
		q.Join = p.join
		q.Committed = p.leaderCommitted
		q.Time = p.storedBy
		q.ID = cmp.Or(p.consumerID, m.id)
		q.Revision = m.revision
	}
	p.afterWaiting = q.ID != 0 && !m.joined
	p.kind.completeConsume(&q)
	return q
}

var errStoredUnknown = errors.New("no other partition has told yet whether the consumer has changed")

// mayJoinLocked reports whether the member may send its CONSUME now, and sets p.join. It matters for a partition that
// has never accepted the member, for example because it was down:
//
//   - If the catalog has the consumer, the member only joins it.
//   - If only partitions have the consumer (see wire.Stored), the member declares it here too, but only while another
//     partition shows that the declaration still holds. It waits up to its session time for that evidence, and
//     otherwise joins without changing the consumer.
func (p *memberPart) mayJoinLocked() bool {
	m := p.m
	if p.join == wire.JoinDeclare && m.id != 0 {
		p.join = wire.JoinAdded
	}
	if p.join != wire.JoinDeclare || !m.joined {
		return true
	}
	current := false  // another partition has a live session that has received the definition
	expected := false // another partition has accepted the member before, and may do so again
	for _, other := range m.parts {
		s := other.session
		current = s != nil && s.ready && s.gotStored
		if current {
			break
		}
		expected = expected || other.join == wire.JoinAgain
	}
	if !current && expected && !m.overruled {
		if p.waitingSince.IsZero() {
			p.waitingSince = time.Now()
		}
		if time.Since(p.waitingSince) < m.request.Session {
			return false
		}
	}
	p.waitingSince = time.Time{}
	if !current || m.overruled {
		p.join = wire.JoinAdded
	}
	return true
}

// overrules reports whether a stored consumer differs in a setting that q declares.
func overrules(stored *wire.ConsumerConfig, q *wire.Consume) bool {
	c := &q.Config
	unchanged := map[wire.SettingBits]bool{
		wire.SettingAckWait:       stored.AckWait == wholeMs(c.AckWait),
		wire.SettingMaxDeliveries: stored.MaxDeliveries == c.MaxDeliveries,
		wire.SettingBackoff: slices.EqualFunc(stored.Backoff, c.Backoff, func(a, b time.Duration) bool {
			return a == wholeMs(b)
		}),
		wire.SettingDeadLetter: stored.DeadLetter == c.DeadLetter,
		wire.SettingExpire:     stored.Expire == wholeMs(c.Expire),
	}
	for bit, same := range unchanged {
		declared := q.Keep&bit == 0 // Keep has the settings that the member leaves as they are stored
		if !same && declared {
			// A join in which all settings are zero declares none of them.
			allUnset := new(wire.ConsumerConfig).Unset()
			return c.Unset() != allUnset
		}
	}
	return false
}
