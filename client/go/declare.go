package client

import (
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// consumeLocked returns the CONSUME for a node with these features. A member declares its consumer only once, because an
// operator or a newer application may have changed or removed it since.
func (p *memberPart) consumeLocked(features wire.Features, credit uint64) wire.Consume {
	m, q := p.m, p.m.ask
	q.Stream, q.Partition, q.Start, q.Credit = p.stream.id, p.number, p.start, credit
	if p.join != wire.JoinDeclare {
		q.Config, q.Keep = m.stored, m.stored.Unset()
		if features&wire.FeatureRejoin != 0 {
			q.Join, q.Committed, q.Time = p.join, p.floor, p.valid
		} else if p.join == wire.JoinAgain && m.stored.Expire == 0 { // an older node keeps the settings if it gets none
			q.Config, q.Keep = wire.ConsumerConfig{}, new(wire.ConsumerConfig).Unset()
		}
		q.Config.Kind, q.Config.Filters = m.ask.Config.Kind, m.ask.Config.Filters
	}
	if features&wire.FeatureSettings == 0 || q.Join != wire.JoinDeclare {
		q.Keep = 0
	}
	if features&wire.FeatureRejoin == 0 {
		q.Rebalance = 0
	}
	p.kind.ask(&q)
	return q
}

var errStoredUnknown = errors.New("no other partition has told yet whether the consumer has changed")

// mayJoinLocked decides about a partition that has never accepted the member, for example because it was down. The member
// declares its consumer there only while another partition shows that the declaration still holds. It waits for that up
// to its session time, and otherwise joins without a change.
func (p *memberPart) mayJoinLocked() bool {
	m := p.m
	if p.join != wire.JoinDeclare || !m.joined {
		return true
	}
	current, expected := false, false
	for _, other := range m.parts {
		s := other.session
		if current = s != nil && s.ready && (s.told || s.cn.welcome.Features&wire.FeatureRejoin == 0); current {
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
	if p.waits = (time.Time{}); !current || m.overruled {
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
