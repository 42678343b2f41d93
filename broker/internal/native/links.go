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
		p.writtenBefore, p.unanswered = p.written, s.heard
	case s.heard.Sub(p.unanswered) >= reassureAfter && s.backlog() == 0:
		s.out = wire.Ping{}.AppendTo(s.output(), wire.OpPong, 0)
	}
}
