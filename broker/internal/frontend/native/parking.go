package native

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/consume/prefetch"
)

// reading is a session's state for the cursors that read for its client.
// A cursor is parked while it waits for the client to read earlier output, or for memory.
type reading struct {
	credit          int64            // granted by the client and not yet used, over all subscriptions
	readCharges     int64            // bytes that reads under way may take
	cursors         int              // of all subscriptions and members
	members         int              // conversations that are members of consumers
	remembered      int              // partitions of deleted streams for which subscriptions remember their offset
	parked          []*cursor        // wait for the client to read, or for memory
	endedParked     int              // cursors in parked that have ended meanwhile
	unparkScheduled bool             // the session is listed in loop.parked
	readsLarge      bool             // a cursor reads a large entry or waits for its memory; only one may do so at a time
	budgets         prefetch.Budgets // the credit that members of one consumer share
}

// park has the cursor wait until its client has read something, or the node has memory again.
func (s *session) park(c *cursor) {
	s.parked = append(s.parked, c)
	s.unparkLater()
}

func (s *session) unparkLater() {
	if !s.unparkScheduled {
		s.unparkScheduled = true
		s.loop.park(s)
	}
}

// unpark feeds the session's parked cursors, each once at most, as long as they may read.
func (s *session) unpark() {
	if s.state == stateClosed {
		s.parked = nil
		return
	}
	if s.queue.len() > 0 {
		s.scheduleFlush() // flush writes more of it
	}
	for range len(s.parked) {
		if len(s.parked) == 0 || s.state >= stateClosing || s.loop.turnOver() || !s.mayRead() {
			return
		}
		c := s.parked[0]
		s.parked[0] = nil
		s.parked = s.parked[1:]
		if len(s.parked) == 0 {
			s.parked = nil
		}
		if c.state != cursorParked {
			s.endedParked--
			continue
		}
		c.state = cursorIdle
		c.feed()
	}
}

// noteParkedEnded counts a parked cursor that has ended, and removes such cursors from the list once they are many.
// Otherwise a client that reads nothing could grow the list by ending subscriptions again and again.
func (s *session) noteParkedEnded() {
	s.endedParked++
	if s.endedParked >= max(64, len(s.parked)/2) {
		s.parked = slices.DeleteFunc(s.parked, func(c *cursor) bool { return c.state != cursorParked })
		s.endedParked = 0
	}
}
