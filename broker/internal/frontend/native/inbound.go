package native

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/proto/wire"
)

// inbound is what a session knows of the bytes that gnet keeps for it because they are not served yet.
type inbound struct {
	need    int   // bytes that must have arrived before decoding goes on
	costly  bool  // the last frame may have taken long: the next one waits if the turn is over
	gaveWay bool  // the session waits for its next turn: resume will be called
	asked   int   // requests served since waiting was set
	waiting int   // bytes that had arrived then and are not served yet: the client sent them without the answers to these requests
	partial int64 // bytes of this session in Env.Inbound
	ignored int64 // bytes that came after the connection was refused

	hadAck   bool  // the node has acked a batch of this session, so it may use the reserve
	reserved int64 // bytes of this session in Env.InboundReserve
}

const (
	// peekBytes is how much of what has arrived is looked at together, unless a frame is larger: gnet copies what wraps around the end of
	// its buffer, and a turn may serve one frame of it.
	peekBytes = 64 << 10
	// waitBytes is how much may wait for the session's next turn. gnet reads on whether or not the session serves, so a session with more
	// goes on serving: then the client is slowed down by TCP.
	waitBytes = 1 << 20
)

// traffic serves what has arrived. It must serve every whole frame, or give way: gnet does not call again for the same bytes.
func (s *session) traffic() {
	s.endIfRevoked()
	if s.state >= stateClosing {
		s.discard()
		return
	}
	s.heard = s.loop.began
	s.costly = false // every turn serves a frame, however late it begins
	moved := false
	for s.state < stateClosing {
		has := s.conn.InboundBuffered()
		if has < s.need {
			break // spares gnet putting a large frame together at each of its pieces; resume may find nothing
		}
		buf, _ := s.conn.Peek(min(has, max(s.need, peekBytes)))
		used, over := s.serve(buf)
		if s.state == stateClosed {
			return // gnet has let go of the bytes
		}
		if used > 0 { // gnet takes 0 for everything
			_, _ = s.conn.Discard(used)
			moved = true
			s.progress.consumed += int64(used)
		}
		if over {
			s.giveWay()
			break
		}
		if used == 0 && len(buf) == has {
			break
		}
	}
	if s.state >= stateClosing {
		s.discard()
		return
	}
	s.progress.arrived(s.conn.InboundBuffered() > 0 && !s.gaveWay, moved, s.heard)
	s.reassure()
	s.countPartial()
}

// serve serves the whole frames in buf, until the turn is over, and returns how many bytes they had.
func (s *session) serve(buf []byte) (used int, over bool) {
	for s.state < stateClosing {
		if s.costly && s.loop.over() && used < s.conn.InboundBuffered() && s.mayWait() {
			return used, true
		}
		s.costly = false
		n, err := s.step(buf[used:])
		if errors.Is(err, wire.ErrShort) {
			break
		}
		if err != nil {
			s.fatal(err)
			break
		}
		used += n
		s.waiting -= n
		if s.waiting <= 0 && s.state < stateClosing {
			s.asked, s.waiting = 0, s.conn.InboundBuffered()-used
		}
	}
	return used, false
}

// mayWait reports whether there is room to keep what has arrived until the next turn. Half of the node's memory for it stays free for
// unfinished frames, which cannot be served.
func (s *session) mayWait() bool {
	has := int64(s.conn.InboundBuffered())
	return has < waitBytes && s.server.Inbound.Load()-s.partial+has <= s.server.Config().InboundMemory/2
}

// giveWay lets the other connections of the loop have their turn. Then resume goes on with what has arrived.
func (s *session) giveWay() {
	if !s.gaveWay {
		s.gaveWay = true
		s.loop.yield(s.resume)
	}
}

func (s *session) resume() {
	defer s.contain()
	s.gaveWay = false
	if s.state != stateClosed {
		s.need = 1
		s.traffic()
	}
}

// step takes one unit off b: the magic, or a frame.
func (s *session) step(b []byte) (n int, err error) {
	if s.state == stateSniff {
		return s.sniff(b)
	}
	s.need = 1
	if s.missing > 0 {
		return s.receive(b)
	}
	if frameSize(b) > wire.HeaderBytes+wire.MaxBatch && s.knowsLarge() {
		if n, err := s.beginUpload(b); n > 0 || err != nil {
			return n, err
		}
	}
	limit := wire.DefaultFrameLimit
	if s.state == stateHello {
		limit = s.server.guard.HelloLimit()
	}
	f, n, err := wire.Decode(b, limit)
	if err != nil {
		if errors.Is(err, wire.ErrShort) {
			s.need = frameSize(b)
		}
		return 0, err
	}
	if s.state == stateHello {
		return n, s.hello(f)
	}
	return n, s.frame(f)
}

// countPartial brings the node's count of bytes that wait to be served up to date with this session's. It ends the session if they are too
// many and this session has a large part of them, unless that fits into the reserve.
func (s *session) countPartial() {
	s.leaveReserve()
	now := int64(s.conn.InboundBuffered())
	total := s.server.Inbound.Add(now - s.partial)
	s.partial = now
	if limit := s.server.Config().InboundMemory; total > limit && now > s.server.Config().SmallPart() && s.state < stateClosing {
		if s.enterReserve() {
			return
		}
		s.fatal(&wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Value: uint64(limit),
			Message: fmt.Sprintf("%d bytes of incomplete frames wait in this node, limit %d: connect again and send them without pauses", total, limit)})
	}
}

// enterReserve moves the bytes of a producer from the budget to the reserve, if they fit. A read often ends inside a
// frame, so the session that exceeds the budget may be healthy, while stalled clients hold the memory. To close the
// sessions with the largest frames instead would starve producers of large records.
func (s *session) enterReserve() bool {
	if !s.hadAck {
		return false
	}
	s.reserved = s.partial
	if s.server.InboundReserve.Add(s.reserved) > s.server.Config().InboundMemory/env.InboundReserveShare {
		s.leaveReserve()
		return false
	}
	s.server.Inbound.Add(-s.partial)
	s.partial = 0
	return true
}

func (s *session) leaveReserve() {
	if s.reserved > 0 {
		s.server.InboundReserve.Add(-s.reserved)
		s.reserved = 0
	}
}

// discard drops what arrives after the connection was refused. A client that keeps sending is disconnected.
func (s *session) discard() {
	n, _ := s.conn.Discard(-1)
	s.countPartial()
	s.ignored += int64(n)
	if s.ignored > s.mostIgnored() {
		s.drop(env.ClosedUnsent, "connection closed: the client keeps sending after it was refused")
	}
}

// mostIgnored is how many bytes a client may send after it was refused: twice what a producer may have in flight, at least 8 MiB.
func (s *session) mostIgnored() int64 { return max(2*s.inFlightLimit(), 8<<20) + int64(s.missing) }

// frameSize is how many bytes the frame that begins in b needs, as far as b tells.
func frameSize(b []byte) int {
	if len(b) < 4 {
		return 4 // enough to refuse a length
	}
	return 4 + int(binary.LittleEndian.Uint32(b))
}
