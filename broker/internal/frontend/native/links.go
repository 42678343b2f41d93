package native

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// signOfLifeAfter is how long a client may keep sending before the node sends something back.
const signOfLifeAfter = 500 * time.Millisecond

func (s *session) knowsLinks() bool { return s.features&wire.FeatureLinks != 0 }

// sendSignOfLife sends an unsolicited PONG to a client that keeps sending but has received nothing for signOfLifeAfter.
// On a slow link, the client's PING can wait behind batches for minutes, and the client would think the node is dead.
func (s *session) sendSignOfLife() {
	p := &s.progress
	switch {
	case !s.knowsLinks():
	case p.written != p.writtenBefore: // the node has sent something, so the time starts again
		p.writtenBefore = p.written
		p.unanswered = s.lastHeard
	case s.lastHeard.Sub(p.unanswered) >= signOfLifeAfter && s.backlog() == 0:
		s.out = wire.Ping{}.AppendTo(s.output(), wire.OpPong, 0)
	}
}

// pong serves a PONG, in which a client reports how many bytes it has received. The socket alone does not show that the
// client reads: a proxy in front of a slow link accepts a large piece, and then nothing for minutes.
func (s *session) pong(f wire.Frame) error {
	var received wire.Ping
	if err := received.Decode(f.Body); err != nil || !s.knowsLinks() {
		return err
	}
	p := &s.progress
	if n := int64(min(received.Data, uint64(p.written))); n-p.reported >= minReadProgress {
		p.reported = n
		p.takenAt = time.Time{} // restarts the timeout in stuck
	}
	return nil
}

// sendDistance sends the producer's current Distance in a DISTANCE frame, if it has changed by more than a quarter.
func (p *producer) sendDistance() {
	s := p.session
	if !s.knowsLinks() {
		return
	}
	if current := p.Distance(); (current - p.distance).Abs() > p.distance/4 {
		p.distance = current
		s.out = wire.Distance{Microseconds: uint32(current.Microseconds())}.AppendTo(s.output(), p.corr)
	}
}
