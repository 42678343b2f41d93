package native

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// began returns the time of this node's clock that wire.Subscribe.Age means; zero for the age 0.
func (s *session) began(age time.Duration) time.Time {
	if age == 0 {
		return time.Time{}
	}
	return s.server.Config().Clock().Add(-age)
}

// passesTombstones tells the client if the frame that was read from the disk lacks tombstones that compaction has
// dropped. It reports whether the client gets the frame. Records in memory have no gaps, so they need no such check.
func (c *cursor) passesTombstones() bool {
	s := c.session
	var notice *wire.Error
	switch sink := c.sink.(type) {
	case *fetch:
		if !sink.tombstones {
			break
		}
		notice = c.missedTombstones()
		if notice != nil {
			return sink.failed(c, notice, false)
		}
	case *subscription:
		if s.features&wire.FeatureBuckets != 0 { // without it, the client does not say whether it began at the first record
			notice = c.missedTombstones()
		}
	case *consumption:
		notice = sink.member.MissedTombstones(c.next)
	case budgeted:
		notice = sink.member.MissedTombstones(c.next)
	}
	if notice != nil {
		s.out = notice.AppendFor(s.output(), c.corr, s.features)
	}
	return true
}

func (c *cursor) missedTombstones() *wire.Error {
	if end := c.tombstones.Missed(c.part, c.next); end > 0 {
		return c.part.TombstonesError(c.next, end)
	}
	return nil
}
