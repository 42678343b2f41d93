package native

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// reassureAfter is how long bytes may arrive from a client before the node sends something.
const reassureAfter = 500 * time.Millisecond

func (s *session) knowsLinks() bool { return s.features&wire.FeatureLinks != 0 }

// reassure tells a client that its bytes arrive. On a narrow link, its PING can wait behind batches for minutes.
func (s *session) reassure() {
	switch p := &s.progress; {
	case !s.knowsLinks():
	case p.written != p.writtenBefore:
		p.writtenBefore = p.written
		p.unanswered = s.heard
	case s.heard.Sub(p.unanswered) >= reassureAfter && s.backlog() == 0:
		s.out = wire.Ping{}.AppendTo(s.output(), wire.OpPong, 0)
	}
}

// pong serves a PONG, in which a client says how many bytes it has received. A proxy before a narrow link takes a large
// piece and then nothing for minutes, so the socket does not show that the client reads.
func (s *session) pong(f wire.Frame) error {
	var received wire.Ping
	if err := received.Decode(f.Body); err != nil || !s.knowsLinks() {
		return err
	}
	p := &s.progress
	if n := int64(min(received.Data, uint64(p.written))); n-p.reported >= leastTaken {
		p.reported = n
		p.takenAt = time.Time{}
	}
	return nil
}

// tellDistance sends DISTANCE if the value has changed by more than a quarter.
func (p *producer) tellDistance() {
	s := p.session
	if !s.knowsLinks() {
		return
	}
	if now := p.Distance(); (now - p.distance).Abs() > p.distance/4 {
		p.distance = now
		s.out = wire.Distance{Microseconds: uint32(now.Microseconds())}.AppendTo(s.output(), p.corr)
	}
}
