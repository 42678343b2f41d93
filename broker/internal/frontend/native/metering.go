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

// metering is a session's state for its client's quotas.
//
// The node cannot throttle a client by not reading: gnet always reads, and the client's pings and acks must not wait.
// So a batch above the rate waits in the session's queue. If the queue is full, the node refuses batches, and the client
// sends them again after the queued ones are answered.
type metering struct {
	meter             *quota.Meter // nil for the gateway of NATS, which charges its clients itself
	readMeter         *quota.Meter // meter, or nil if a gateway charges the reads and counts the subscriptions
	uncountConnection func()       // ends the count of the connection; nil for a gateway
	chargesReads      bool         // the client is a gateway that charges the reads itself; see port.Entrant
	throttled         []throttled  // oldest first
	sentRates         wire.Rates   // in the last RATES
}

// throttled is a PUBLISH or an ANNOUNCE that waits for the rate of a quota.
type throttled struct {
	producer *producer
	frame    wire.Frame
	amount   amount
	release  func() // gives its room in the queue back
}

// amount is what a batch is charged against the publish rates.
type amount struct{ records, bytes int }

// refund gives back the charge for a batch that the node does not store.
func (s *session) refund(a amount) { s.meter.Charge(quota.Store, -a.records, -a.bytes) }

// errSlowDown refuses a batch that has no room to wait.
var errSlowDown = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 100 * time.Millisecond,
	Message:    "this client publishes faster than its quota allows, and many batches wait: send this one again later; `tidewire quota ls` shows the quota",
}

// knowsRates reports whether the client takes RATES and pieces of batches, and can have a quota.
func (s *session) knowsRates() bool { return s.meter != nil && s.features&wire.FeatureRates != 0 }

// The arguments of sendRates.
const (
	always    = true
	ifChanged = false
)

// sendRates tells the client how fast it may publish, if that has changed or if force is true.
func (s *session) sendRates(force bool) {
	if r := s.meter.Rates(quota.Store); (force || r != s.sentRates) && s.knowsRates() {
		s.sentRates = r
		s.out = r.AppendTo(s.output(), 0)
	}
}

// throttle queues or refuses a batch if the client is above its rate, or if earlier batches wait. Otherwise it charges
// the batch and returns false, and the caller serves the batch now. A large batch is charged at its ANNOUNCE, so that
// other batches cannot overtake it during its upload.
func (s *session) throttle(p *producer, f wire.Frame, sequence uint64, a amount) bool {
	if len(s.throttled) == 0 && s.meter.Take(quota.Store, a.records, a.bytes) == 0 {
		return false
	}
	size := int64(len(f.Body))
	err := p.checkInFlight(size)
	var release func()
	if err == nil {
		// After one refusal, the producer's later batches are refused too, because they would overtake the refused one.
		// That lasts until all its earlier batches are answered.
		p.queueOverflowed = p.queueOverflowed && p.unanswered > 0
		if !p.queueOverflowed {
			release = s.reserveQueueRoom(size)
			p.queueOverflowed = release == nil
		}
		if p.queueOverflowed {
			err = errSlowDown
		}
	}
	if err != nil {
		p.refuseBatch(sequence, size, err)
		return true
	}
	f.Body = bytes.Clone(f.Body) // the frame aliases the loop's read buffer
	s.inFlight += size
	p.unanswered++
	s.throttled = append(s.throttled, throttled{producer: p, frame: f, amount: a, release: release})
	if len(s.throttled) == 1 {
		// One timer serves the whole queue. For a longer queue it is set already.
		s.serveThrottledAfter(s.meter.Delay(quota.Store))
	}
	return true
}

// reserveQueueRoom counts a waiting batch in the client's quotas and in the node's memory, until the caller calls
// release. It returns nil if there is no room.
func (s *session) reserveQueueRoom(size int64) (release func()) {
	memory := s.server.Memory.Transit.Open().For(s.identity.Name)
	if !memory.TakeSpare(size) {
		return nil
	}
	end, reserved := s.meter.Keep(size, min(s.server.Config().InFlightBytes/2, s.server.Memory.Transit.Limit()/16))
	if !reserved {
		memory.Close()
		return nil
	}
	return func() {
		end()
		memory.Close()
	}
}

func (s *session) serveThrottledAfter(delay time.Duration) {
	time.AfterFunc(delay, func() { s.loop.post(func() { s.runRecovering((*session).serveThrottled) }) })
}

// serveThrottled serves the batches that wait, as far as the rate allows. It drops those of a connection
// or a producer that has ended.
func (s *session) serveThrottled() {
	for len(s.throttled) > 0 {
		oldest := s.throttled[0]
		p := oldest.producer
		open := s.state < stateClosing && s.conversations[p.corr] == conversation(p)
		switch {
		case !open:
			// The batch is dropped below, without a charge or an answer.
		case s.state == stateDraining:
			// The batch is refused below, without waiting for the rate. A refusal refunds the charge, so the charge is
			// made first.
			s.meter.Charge(quota.Store, oldest.amount.records, oldest.amount.bytes)
		case s.loop.turnOver():
			s.serveThrottledAfter(0)
			return
		default:
			if delay := s.meter.Take(quota.Store, oldest.amount.records, oldest.amount.bytes); delay > 0 {
				s.serveThrottledAfter(delay)
				return
			}
		}
		s.throttled[0] = throttled{}
		s.throttled = s.throttled[1:]
		oldest.release()
		s.inFlight -= int64(len(oldest.frame.Body))
		p.unanswered--
		if open {
			var refusal error
			if s.state == stateDraining {
				refusal = env.ErrDraining
			}
			var a wire.Announce
			if oldest.frame.Op == wire.OpAnnounce && a.Decode(oldest.frame.Body) == nil {
				p.queueUpload(a, p.checkOpen())
			} else {
				b, conditions, _ := parsePublish(oldest.frame) // publish has parsed it before
				p.store(&b, conditions, int64(len(oldest.frame.Body)), nil, refusal)
			}
			if p.closing && p.unanswered == 0 {
				p.finish()
			}
		}
	}
	s.throttled = nil
}

// countRead counts records that the node sends to the client.
func (s *session) countRead(records, bytes int) {
	s.client.Read(records, bytes)
	if records > 0 {
		s.readMeter.Charge(quota.Read, records, bytes)
	}
}

// fetchLater serves a FETCH when the client is below its rates again.
func (s *session) fetchLater(corr uint32, q wire.Fetch) error {
	return s.runOffLoop(corr, func(ctx context.Context) error { return s.readMeter.Await(ctx, quota.Read, nil) }, func() {
		if err := s.fetch(corr, &q); err != nil {
			s.refuseRequest(corr, err)
		}
	})
}

// addCountedConversation registers a conversation and counts it as a subscription in the client's quotas.
// It sets *uncount to the function that ends the count.
func (s *session) addCountedConversation(meter *quota.Meter, corr uint32, c conversation, uncount *func()) (err error) {
	*uncount, err = meter.Open(auth.Subscriptions)
	if err == nil {
		if err = s.addConversation(corr, c); err != nil {
			(*uncount)()
		}
	}
	return err
}
