package ledger

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Pace slows a consumer down to its rate limit, or to the pace at which its records were stored.
type Pace struct {
	// Replayed is the offset below which records come at their original pace, if the consumer asks for that.
	Replayed uint64

	stored, sent time.Time // of the last record
	paid         time.Time // the rate limit has allowed all bytes so far at this time
}

// Earliest returns when a record may be delivered, which was stored at a time and has so many bytes.
func (p *Pace) Earliest(c *jsapi.ConsumerConfig, offset uint64, stored time.Time, bytes int) (at time.Time) {
	if c.Replay == "original" && offset < p.Replayed && !p.sent.IsZero() {
		at = p.sent.Add(stored.Sub(p.stored))
	}
	if c.Rate > 0 && !p.paid.IsZero() { // it may be ahead by the largest message
		if allowed := p.paid.Add(-timeFor(c, max(protocol.MaxPayload-bytes, 0))); allowed.After(at) {
			at = allowed
		}
	}
	return at
}

// Sent notes that such a record is delivered.
func (p *Pace) Sent(c *jsapi.ConsumerConfig, stored time.Time, bytes int, now time.Time) {
	p.stored, p.sent = stored, now
	if c.Rate > 0 {
		if p.paid.Before(now) {
			p.paid = now
		}
		p.paid = p.paid.Add(timeFor(c, bytes))
	}
}

// Forgive forgets the bytes that were delivered under another rate limit.
func (p *Pace) Forgive() { p.paid = time.Time{} }

func timeFor(c *jsapi.ConsumerConfig, bytes int) time.Duration {
	return time.Duration(uint64(bytes) * 8 * uint64(time.Second) / c.Rate)
}
