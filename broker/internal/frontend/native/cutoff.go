package native

import (
	"github.com/tidewire/tidewire/proto/wire"
)

// errCutOff is the answer to a client that would wait in vain at this node.
var errCutOff = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable,
	Message: "this node gets nothing from a leader, or gets it too late: ask another node; if all say so, check that a majority of the nodes runs"}

// endWaits ends the conversations that wait for news which cannot reach this node.
func (s *session) endWaits() {
	if s.state >= stateClosing {
		return
	}
	for corr, conv := range s.conversations {
		inVain := false
		switch conv := conv.(type) {
		case *subscription:
			inVain = conv.waitsInVain()
		case *fetch:
			inVain = conv.cursor.waitsInVain()
		case *streamWatch:
			inVain = s.server.CutOff()
		}
		if inVain {
			s.finish(corr)
			s.refuseRequest(corr, errCutOff)
		}
	}
}

// waitsInVain reports whether the cursor has read all records of a replica that gets no new ones in time.
func (c *cursor) waitsInVain() bool { return c.state == cursorWaiting && c.part.Stale() }

// waitsInVain reports whether the subscription may miss records of a partition. It also does if it has nothing to read and may miss a new
// stream.
func (sub *subscription) waitsInVain() bool {
	idle := true
	for _, c := range sub.cursors {
		if c.waitsInVain() {
			return true
		}
		idle = idle && c.state == cursorWaiting
	}
	return idle && !sub.fixed && sub.session.server.CutOff()
}
