package ledger

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Pace slows a consumer down to its rate limit, or to the pace at which its records were stored.
type Pace struct {
	// ReplayEnd is the offset below which records come at their original pace, if the consumer asks for that.
	ReplayEnd uint64

	lastStored   time.Time // when the last delivered record was stored
	lastSent     time.Time // when it was delivered
	rateAllowsAt time.Time // when the rate limit will have allowed all bytes that were delivered so far
}

// Earliest returns the earliest time at which a record may be delivered, given when it was stored and its size.
func (p *Pace) Earliest(c *jsapi.ConsumerConfig, offset uint64, stored time.Time, bytes int) (at time.Time) {
	if c.Replay == "original" && offset < p.ReplayEnd && !p.lastSent.IsZero() {
		at = p.lastSent.Add(stored.Sub(p.lastStored))
	}
	if c.Rate > 0 && !p.rateAllowsAt.IsZero() { // the consumer may exceed its rate by a burst of the maximum payload
		if allowed := p.rateAllowsAt.Add(-timeFor(c, max(protocol.MaxPayload-bytes, 0))); allowed.After(at) {
			at = allowed
		}
	}
	return at
}

// Sent notes the delivery of a record.
func (p *Pace) Sent(c *jsapi.ConsumerConfig, stored time.Time, bytes int, now time.Time) {
	p.lastStored = stored
	p.lastSent = now
	if c.Rate > 0 {
		if p.rateAllowsAt.Before(now) {
			p.rateAllowsAt = now
		}
		p.rateAllowsAt = p.rateAllowsAt.Add(timeFor(c, bytes))
	}
}

// ResetRate forgets the bytes that were delivered under another rate limit.
func (p *Pace) ResetRate() { p.rateAllowsAt = time.Time{} }

// timeFor returns how long the bytes take at the consumer's rate limit, which is in bits a second.
func timeFor(c *jsapi.ConsumerConfig, bytes int) time.Duration {
	return time.Duration(uint64(bytes) * 8 * uint64(time.Second) / c.Rate)
}
