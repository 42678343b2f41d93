package native

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// timeAgo converts the age that a client has sent (wire.Subscribe.Age) to a time of this node's clock.
// It returns the zero time for the age 0, which means unknown.
func (s *session) timeAgo(age time.Duration) time.Time {
	if age == 0 {
		return time.Time{}
	}
	return s.server.Config().Clock().Add(-age)
}

// checkTombstones tells the client if compaction has dropped tombstones that the client has not seen, so that it may
// have missed deletions. It reports whether the frame that was read from disk is still to be sent: a fetch fails instead.
// Records in memory have no gaps, so they need no such check.
func (c *cursor) checkTombstones() bool {
	s := c.session
	var notice *wire.Error
	switch sink := c.sink.(type) {
	case *fetch:
		if !sink.tombstones {
			break
		}
		notice = c.missedTombstones()
		if notice != nil {
			const skipped = false
			return sink.failed(c, notice, skipped)
		}
	case *subscription:
		if s.features&wire.FeatureBuckets != 0 { // without it, the client does not say whether it began at the first record
			notice = c.missedTombstones()
		}
	case *consumption:
		notice = sink.member.MissedTombstones(c.next)
	case sharedBudget:
		notice = sink.member.MissedTombstones(c.next)
	}
	if notice != nil {
		s.out = notice.AppendFor(s.output(), c.corr, s.features)
	}
	return true
}

// missedTombstones returns the notice for a cursor that has missed tombstones, or nil.
func (c *cursor) missedTombstones() *wire.Error {
	if end := c.tombstones.Missed(c.part, c.next); end > 0 {
		return c.part.TombstonesError(c.next, end)
	}
	return nil
}
