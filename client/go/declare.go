package client

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// declaration is what a member knows of its consumer. member.mu guards it.
type declaration struct {
	stored       wire.ConsumerConfig // as a leader has last told it; until then, as declared
	id, revision uint64              // likewise; 0 unless the catalog has the consumer
	start        *wire.Start         // that the application has asked for; nil if the member has begun without a stream
	told         bool                // STORED has come
	overruled    bool                // somebody has changed a setting that this member declared

	declaring []*memberSession // have sent their CONSUME before told
	declared  time.Time        // when the last of them has
}

// declarePatience is how long a member waits for the answer to its declaration, before it tries another node too.
const declarePatience = 3 * time.Second

// awaitTurnLocked returns when a session may send its CONSUME. Only one at a time declares the consumer, and the others
// join by its ID. A second declaration could arrive after an operator's change, and undo it. It releases mu while it waits.
func (s *memberSession) awaitTurnLocked() {
	m := s.p.m
	for m.err == nil && !m.told {
		m.declaring = slices.DeleteFunc(m.declaring, func(other *memberSession) bool { return !other.live })
		wait := declarePatience - time.Since(m.declared)
		if slices.ContainsFunc(m.declaring, func(other *memberSession) bool { return other.cn == s.cn }) {
			wait = declarePatience
		} else if len(m.declaring) == 0 || wait <= 0 {
			m.declaring = append(m.declaring, s)
			m.declared = time.Now()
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

func (m *member) noteChangeLocked(how string) {
	if m.reconfigured != how { // each partition says it
		m.reconfigured = how
		m.c.cfg.logger.Warn(how)
	}
}

// adoptLocked takes the definition of the consumer from a STORED.
func (m *member) adoptLocked(stored *wire.Stored) {
	if stored.Revision >= m.revision { // partitions follow a change at different times
		m.stored = stored.Config
		m.id = stored.ID
		m.revision = stored.Revision
	}
}

// storedLocked takes a STORED.
func (s *memberSession) storedLocked(stored *wire.Stored) {
	m := s.p.m
	m.adoptLocked(stored)
	s.p.consumerID = stored.ID
	s.p.floor = stored.Committed
	s.p.valid = stored.Time
	s.told, m.overruled = true, m.overruled || overrules(&stored.Config, &m.ask)
	if !m.told {
		m.told = true
		m.declaring = nil
		m.changedLocked()
	}
}

// consumeLocked returns the CONSUME for the partition. A member declares its consumer only once, because an
// operator or a newer application may have changed or removed it since.
func (p *memberPart) consumeLocked(credit uint64) wire.Consume {
	m := p.m
	q := p.m.ask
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
		q.Config.Kind = m.ask.Config.Kind
		q.Config.Filters = m.ask.Config.Filters
		q.Keep = 0
		q.Join = p.join
		q.Committed = p.floor
		q.Time = p.valid
		q.ID = cmp.Or(p.consumerID, m.id)
		q.Revision = m.revision
	}
	p.afterWaiting = q.ID != 0 && !m.joined
	p.kind.ask(&q)
	return q
}

var errStoredUnknown = errors.New("no other partition has told yet whether the consumer has changed")

// mayJoinLocked decides about a partition that has never accepted the member, for example because it was down. If the
// catalog has the consumer, the member only joins it. If only partitions have it (see wire.Stored), the member declares
// it there only while another partition shows that the declaration still holds. It waits for that up to its session
// time, and otherwise joins without a change.
func (p *memberPart) mayJoinLocked() bool {
	m := p.m
	if p.join == wire.JoinDeclare && m.id != 0 {
		p.join = wire.JoinAdded
	}
	if p.join != wire.JoinDeclare || !m.joined {
		return true
	}
	current, expected := false, false
	for _, other := range m.parts {
		s := other.session
		current = s != nil && s.ready && s.told
		if current {
			break
		}
		expected = expected || other.join == wire.JoinAgain
	}
	if !current && expected && !m.overruled {
		if p.waits.IsZero() {
			p.waits = time.Now()
		}
		if time.Since(p.waits) < m.ask.Session {
			return false
		}
	}
	p.waits = time.Time{}
	if !current || m.overruled {
		p.join = wire.JoinAdded
	}
	return true
}

// overrules reports whether a stored consumer differs in a setting that q declares.
func overrules(stored *wire.ConsumerConfig, q *wire.Consume) bool {
	c := &q.Config
	for bit, same := range map[wire.SettingBits]bool{
		wire.SettingAckWait:       stored.AckWait == wholeMs(c.AckWait),
		wire.SettingMaxDeliveries: stored.MaxDeliveries == c.MaxDeliveries,
		wire.SettingBackoff:       slices.EqualFunc(stored.Backoff, c.Backoff, func(a, b time.Duration) bool { return a == wholeMs(b) }),
		wire.SettingDeadLetter:    stored.DeadLetter == c.DeadLetter,
		wire.SettingExpire:        stored.Expire == wholeMs(c.Expire),
	} {
		if !same && q.Keep&bit == 0 {
			return c.Unset() != new(wire.ConsumerConfig).Unset() // a join without any setting declares none
		}
	}
	return false
}
