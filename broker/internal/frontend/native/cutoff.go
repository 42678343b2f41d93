package native

import (
	"github.com/tidewire/tidewire/proto/wire"
)

// errCutOff tells a waiting client to use another node, because this node gets no timely updates from a leader.
var errCutOff = &wire.Error{
	Code:    wire.CodeNotLeader,
	Bits:    wire.ErrorRetriable,
	Message: "this node gets nothing from a leader, or gets it too late: ask another node; if all say so, check that a majority of the nodes runs",
}

// endStaleWaits ends the conversations that wait for records or stream changes which cannot reach this node.
func (s *session) endStaleWaits() {
	if s.state >= stateClosing {
		return
	}
	for corr, conv := range s.conversations {
		stale := false
		switch conv := conv.(type) {
		case *subscription:
			stale = conv.waitsOnStaleData()
		case *fetch:
			stale = conv.cursor.waitsOnStaleData()
		case *streamWatch:
			stale = s.server.CutOff()
		}
		if stale {
			s.finish(corr)
			s.refuseRequest(corr, errCutOff)
		}
	}
}

// waitsOnStaleData reports whether the cursor has read all records of a replica that has lost touch with its leader.
func (c *cursor) waitsOnStaleData() bool { return c.state == cursorWaiting && c.part.Stale() }

// waitsOnStaleData reports whether one of the subscription's cursors waits on a stale replica, or whether the
// subscription has nothing to read and this node would not learn of a new stream that matches it.
func (sub *subscription) waitsOnStaleData() bool {
	idle := true
	for _, c := range sub.cursors {
		if c.waitsOnStaleData() {
			return true
		}
		idle = idle && c.state == cursorWaiting
	}
	return idle && !sub.namedPartitions && sub.session.server.CutOff()
}
