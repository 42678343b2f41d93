package native

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/proto/wire"
)

// inbound is a session's state for the bytes that have arrived in gnet's buffer and are not served yet.
type inbound struct {
	need              int   // bytes that must have arrived before decoding continues
	costly            bool  // the last frame may have taken long: the next one waits if the turn is over
	yielded           bool  // the session waits for its next turn: resume will be called
	pipelinedRequests int   // requests served since pipelinedBytes was set; MaxRequests limits them
	pipelinedBytes    int   // unserved bytes that the client has sent without waiting for the answers to those requests
	inboundCharge     int64 // bytes of this session in Env.Inbound
	ignored           int64 // bytes that came after the connection was refused

	hadAck        bool  // the node has acked a batch of this session, so it may use the reserve; see enterReserve
	reserveCharge int64 // bytes of this session in Env.InboundReserve
}

const (
	// peekBytes is how many buffered bytes the session decodes at a time, unless a frame is larger. It is small because
	// gnet copies data that wraps around the end of its ring buffer, and a turn may serve only one frame of the copy.
	peekBytes = 64 << 10
	// maxWaitingBytes is how many bytes may wait for the session's next turn. gnet keeps reading while the session waits.
	// So a session with more bytes does not yield, and TCP slows its client down.
	maxWaitingBytes = 1 << 20
)

// serveInbound serves the frames that have arrived. It must serve every complete frame or yield, because gnet does not
// call again for the same bytes.
func (s *session) serveInbound() {
	s.endIfRevoked()
	if s.state >= stateClosing {
		s.discard()
		return
	}
	s.lastHeard = s.loop.turnBegan
	s.costly = false // every turn serves a frame, however late it begins
	consumedSome := false
	for s.state < stateClosing {
		buffered := s.conn.InboundBuffered()
		if buffered < s.need {
			// Peek would be wasteful: gnet would copy the pieces of a large frame together each time that one arrives.
			break
		}
		buf, _ := s.conn.Peek(min(buffered, max(s.need, peekBytes)))
		used, turnOver := s.serve(buf)
		if s.state == stateClosed {
			return // gnet has released the bytes
		}
		if used > 0 { // Discard(0) would discard everything
			_, _ = s.conn.Discard(used)
			consumedSome = true
			s.progress.consumed += int64(used)
		}
		if turnOver {
			s.yield()
			break
		}
		if used == 0 && len(buf) == buffered {
			// All buffered bytes together are less than a frame. If buf was only a part of them, the next iteration
			// peeks again with the larger need.
			break
		}
	}
	if s.state >= stateClosing {
		s.discard()
		return
	}
	// Bytes that wait for the next turn are not the client's delay, so they do not start the frame timeout.
	s.progress.noteArrival(s.conn.InboundBuffered() > 0 && !s.yielded, consumedSome, s.lastHeard)
	s.sendSignOfLife()
	s.chargeInbound()
}

// serve serves the whole frames in buf, until the turn is over, and returns how many bytes they had.
func (s *session) serve(buf []byte) (used int, turnOver bool) {
	for s.state < stateClosing {
		// The session yields only if more bytes wait and there is memory to keep them. The clock is read only after a
		// costly frame.
		if s.costly && s.loop.turnOver() && used < s.conn.InboundBuffered() && s.mayWait() {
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
		// Requests that were in the buffer together count against MaxRequests together. Once those bytes are served, a
		// new count begins with the bytes that are buffered now.
		s.pipelinedBytes -= n
		if s.pipelinedBytes <= 0 && s.state < stateClosing {
			s.pipelinedRequests = 0
			s.pipelinedBytes = s.conn.InboundBuffered() - used
		}
	}
	return used, false
}

// mayWait reports whether there is room to keep what has arrived until the next turn. Half of the node's memory for it
// stays free for unfinished frames, which cannot be served.
func (s *session) mayWait() bool {
	buffered := int64(s.conn.InboundBuffered())
	return buffered < maxWaitingBytes && s.server.Inbound.Load()-s.inboundCharge+buffered <= s.server.Config().InboundMemory/2
}

// yield lets the loop serve its other connections. Afterwards resume serves the rest of what has arrived.
func (s *session) yield() {
	if !s.yielded {
		s.yielded = true
		s.loop.yield(s.resume)
	}
}

func (s *session) resume() {
	defer s.recoverPanic()
	s.yielded = false
	if s.state != stateClosed {
		s.need = 1
		s.serveInbound()
	}
}

// step serves the first item in b, and returns its size: the magic, a frame, or a piece of a large batch.
func (s *session) step(b []byte) (n int, err error) {
	if s.state == stateSniff {
		return s.sniff(b)
	}
	s.need = 1
	if s.missingBytes > 0 {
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
			s.need = frameSize(b) // serveInbound waits for the whole frame before it decodes again
		}
		return 0, err
	}
	if s.state == stateHello {
		return n, s.hello(f)
	}
	return n, s.frame(f)
}

// chargeInbound updates the node's count of unserved inbound bytes with this session's. It ends the session if the count
// exceeds the limit and this session holds a large part of it, unless that part fits into the reserve.
func (s *session) chargeInbound() {
	s.leaveReserve()
	buffered := int64(s.conn.InboundBuffered())
	total := s.server.Inbound.Add(buffered - s.inboundCharge)
	s.inboundCharge = buffered
	limit := s.server.Config().InboundMemory
	if total > limit && buffered > s.server.Config().SmallPart() && s.state < stateClosing {
		if s.enterReserve() {
			return
		}
		s.fatal(&wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Value:      uint64(limit),
			Message: fmt.Sprintf("%d bytes of incomplete frames wait in this node, limit %d: connect again and send them without pauses",
				total, limit),
		})
	}
}

// enterReserve moves a producer's buffered bytes from Env.Inbound to Env.InboundReserve, and reports whether they fit.
//
// A read often ends inside a frame. So the session that exceeds the inbound limit may be healthy, while stalled clients
// hold the memory. The reserve spares such a session if it has had a batch acked. Closing the sessions with the largest
// frames instead would starve producers of large records.
func (s *session) enterReserve() bool {
	if !s.hadAck {
		return false
	}
	s.reserveCharge = s.inboundCharge
	if s.server.InboundReserve.Add(s.reserveCharge) > s.server.Config().InboundMemory/env.InboundReserveShare {
		s.leaveReserve()
		return false
	}
	s.server.Inbound.Add(-s.inboundCharge)
	s.inboundCharge = 0
	return true
}

func (s *session) leaveReserve() {
	if s.reserveCharge > 0 {
		s.server.InboundReserve.Add(-s.reserveCharge)
		s.reserveCharge = 0
	}
}

// discard drops what arrives after the connection was refused. A client that keeps sending is disconnected.
func (s *session) discard() {
	n, _ := s.conn.Discard(-1)
	s.chargeInbound()
	s.ignored += int64(n)
	if s.ignored > s.discardLimit() {
		s.drop(env.ClosedUnsent, "connection closed: the client keeps sending after it was refused")
	}
}

// discardLimit is how many bytes a client may send after it was refused: twice what a producer may have
// in flight, at least 8 MiB.
func (s *session) discardLimit() int64 {
	return max(2*s.inFlightLimit(), 8<<20) + int64(s.missingBytes)
}

// frameSize returns the size of the frame that begins in b, or the size of its length field if b is shorter than that.
func frameSize(b []byte) int {
	if len(b) < 4 {
		return 4 // enough to refuse a length
	}
	return 4 + int(binary.LittleEndian.Uint32(b))
}
