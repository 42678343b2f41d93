package native

import (
	"fmt"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// frameSizes counts the sessions that hold more than Config.SmallPart, by the size class of their incomplete frame.
//
// Above Config.InboundMemory, the node disconnects the sessions of the highest class first. A read often ends inside a
// frame, so the session that exceeds the budget may be a healthy producer, while stalled clients hold the memory.
type frameSizes [bits.UintSize]atomic.Int32

// sizeClass is the bit length of a frame's size. 0 means that the session is not counted.
type sizeClass int

func (f *frameSizes) anyAbove(class sizeClass) bool {
	for i := int(class) + 1; i < len(f); i++ {
		if f[i].Load() > 0 {
			return true
		}
	}
	return false
}

// countPartial counts the session's unserved bytes, and makes room if they exceed the inbound budget.
func (s *session) countPartial() {
	total, limit := s.hold(int64(s.conn.InboundBuffered())), s.server.Config().InboundMemory
	switch {
	case total <= limit || s.class == 0:
	case total > limit*3/2 || s.mustMakeRoom(): // the first bounds the memory until the other loops have made room
		s.refusePartial()
	default:
		s.server.makeRoomLater()
	}
}

// hold sets the session's part of Env.Inbound, and returns the total. Other loops never see the bytes without their class.
func (s *session) hold(bytes int64) (total int64) {
	srv, before := s.server, s.class
	s.class = 0
	if bytes > 0 && s.state < stateClosing && bytes > srv.Config().SmallPart() {
		s.class = sizeClass(bits.Len(uint(s.need)))
		srv.frameSizes[s.class].Add(1)
	}
	total = srv.Inbound.Add(bytes - s.partial)
	s.partial = bytes
	if before != 0 {
		srv.frameSizes[before].Add(-1)
	}
	return total
}

// mustMakeRoom reports whether the budget is exceeded, and no session has an incomplete frame of a higher class.
func (s *session) mustMakeRoom() bool {
	srv := s.server
	return s.class != 0 && !srv.frameSizes.anyAbove(s.class) && srv.Inbound.Load() > srv.Config().InboundMemory
}

// refusePartial ends the session, and frees its part of the budget at once.
func (s *session) refusePartial() {
	total, limit := s.server.Inbound.Load(), s.server.Config().InboundMemory
	s.fatal(&wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Value: uint64(limit),
		Message: fmt.Sprintf("%d bytes of frames that have not arrived whole wait in this node, limit %d: "+
			"connect again and send them without pauses", total, limit)})
	s.discard()
}

// makeRoomLater has each loop call makeRoom.
func (srv *Server) makeRoomLater() {
	for _, l := range srv.loops {
		l.mu.Lock()
		l.mail.makeRoom = true
		l.wakeLocked()
	}
}

// makeRoom ends the loop's sessions of the highest class until the node is within its inbound budget.
func (l *Loop) makeRoom() {
	srv, refused := l.server, false
	for s := range l.sessions {
		if srv.Inbound.Load() <= srv.Config().InboundMemory {
			return
		}
		if s.mustMakeRoom() {
			s.contained((*session).refusePartial)
			refused = true
		}
	}
	if refused { // the next class may have to follow
		srv.makeRoomLater()
	}
}
