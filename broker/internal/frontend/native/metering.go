package native

import (
	"bytes"
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// metering is what a session knows of its client's quotas.
//
// gnet reads whatever a client sends, and the client's pings and acks must not wait. So a batch that is above the rate waits in a queue of the
// session. If too much waits, the node refuses batches, and the client sends them again after the others have their answers.
type metering struct {
	meter        *quota.Meter // nil for the gateway of NATS, which charges its clients itself
	reads        *quota.Meter // meter, or nil if a gateway charges the reads and counts the subscriptions
	disconnect   func()       // ends the count of the connection; nil for a gateway
	chargesReads bool         // see port.Entrant
	slowed       []slowed     // oldest first
	told         wire.Rates   // in the last RATES
}

// slowed is a PUBLISH or an ANNOUNCE that waits for the rate of a quota.
type slowed struct {
	producer *producer
	frame    wire.Frame
	amount   amount
	left     func() // gives its room back
}

// amount is what a batch costs of the publish rates.
type amount struct{ records, bytes int }

// refund gives back the charge for a batch that the node does not store.
func (s *session) refund(a amount) { s.meter.Charge(quota.Store, -a.records, -a.bytes) }

// errSlowDown refuses a batch that has no room to wait.
var errSlowDown = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 100 * time.Millisecond,
	Message: "this client publishes faster than its quota allows, and many batches wait: send this one again later; `tidewire quota ls` shows the quota"}

// knowsRates reports whether the client takes RATES and pieces of batches, and can have a quota.
func (s *session) knowsRates() bool { return s.meter != nil && s.features&wire.FeatureRates != 0 }

// tellRates tells the client how fast it may publish, if that has changed or if this is the first time.
func (s *session) tellRates(first bool) {
	if r := s.meter.Rates(quota.Store); (first || r != s.told) && s.knowsRates() {
		s.told = r
		s.out = r.AppendTo(s.output(), 0)
	}
}

// slowDown has a batch wait if the client is above its rate, or if earlier batches wait. It returns false if the batch can be served now,
// and has then charged it. A large batch is charged at its ANNOUNCE, so that others cannot pass during its upload.
func (s *session) slowDown(p *producer, f wire.Frame, sequence uint64, a amount) bool {
	if len(s.slowed) == 0 && s.meter.Take(quota.Store, a.records, a.bytes) == 0 {
		return false
	}
	size := int64(len(f.Body))
	err := p.takes(size)
	var left func()
	if err == nil {
		// After a refusal, later batches of the producer would overtake the refused one.
		p.overrun = p.overrun && p.waiting > 0
		if !p.overrun {
			left = s.roomToWait(size)
			p.overrun = left == nil
		}
		if p.overrun {
			err = errSlowDown
		}
	}
	if err != nil {
		p.refuseBatch(sequence, size, err)
		return true
	}
	f.Body = bytes.Clone(f.Body)
	s.inFlight += size
	p.waiting++
	s.slowed = append(s.slowed, slowed{p, f, a, left})
	if len(s.slowed) == 1 {
		s.serveSlowedAfter(s.meter.Delay(quota.Store))
	}
	return true
}

// roomToWait counts a batch that waits, in the client's quotas and in the node's memory, until the caller calls left. left is nil if there is no room.
func (s *session) roomToWait(size int64) (left func()) {
	memory := s.server.Memory.Transit.Open().For(s.identity.Name)
	if !memory.TakeSpare(size) {
		return nil
	}
	end, kept := s.meter.Keep(size, min(s.server.Config().InFlightBytes/2, s.server.Memory.Transit.Limit()/16))
	if !kept {
		memory.Close()
		return nil
	}
	return func() {
		end()
		memory.Close()
	}
}

func (s *session) serveSlowedAfter(delay time.Duration) {
	time.AfterFunc(delay, func() { s.loop.post(func() { s.contained((*session).serveSlowed) }) })
}

// serveSlowed serves the batches that wait, as far as the rate allows. It drops those of a connection or a producer that has ended.
func (s *session) serveSlowed() {
	for len(s.slowed) > 0 {
		w := s.slowed[0]
		p := w.producer
		open := s.state < stateClosing && s.conversations[p.corr] == conversation(p)
		switch {
		case !open:
		case s.state == stateDraining:
			s.meter.Charge(quota.Store, w.amount.records, w.amount.bytes) // its refusal refunds that
		case s.loop.over():
			s.serveSlowedAfter(0)
			return
		default:
			if delay := s.meter.Take(quota.Store, w.amount.records, w.amount.bytes); delay > 0 {
				s.serveSlowedAfter(delay)
				return
			}
		}
		s.slowed[0] = slowed{}
		s.slowed = s.slowed[1:]
		w.left()
		s.inFlight -= int64(len(w.frame.Body))
		p.waiting--
		if open {
			var refusal error
			if s.state == stateDraining {
				refusal = env.ErrDraining
			}
			if a := (wire.Announce{}); w.frame.Op == wire.OpAnnounce && a.Decode(w.frame.Body) == nil {
				p.expect(a, p.open())
			} else {
				b, conditions, _ := parsePublish(w.frame) // publish has parsed it before
				p.store(&b, conditions, int64(len(w.frame.Body)), nil, refusal)
			}
			if p.closing && p.waiting == 0 {
				p.finish()
			}
		}
	}
	s.slowed = nil
}

// countRead counts records that the node sends to the client.
func (s *session) countRead(records, bytes int) {
	s.client.Read(records, bytes)
	if records > 0 {
		s.reads.Charge(quota.Read, records, bytes)
	}
}

// fetchLater serves a FETCH when the client is below its rates again.
func (s *session) fetchLater(corr uint32, q wire.Fetch) error {
	return s.later(corr, func(ctx context.Context) error { return s.reads.Await(ctx, quota.Read, nil) }, func() {
		if err := s.fetch(corr, &q); err != nil {
			s.refuseRequest(corr, err)
		}
	})
}

// converseCounted is converse for a conversation that counts as a subscription in the client's quotas, until it calls uncount.
func (s *session) converseCounted(meter *quota.Meter, corr uint32, c conversation, uncount *func()) (err error) {
	*uncount, err = meter.Open(auth.Subscriptions)
	if err == nil {
		if err = s.converse(corr, c); err != nil {
			(*uncount)()
		}
	}
	return err
}
