package native

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

// outbound is a session's state for the bytes that it sends to its client.
type outbound struct {
	out               []byte       // not yet given to gnet
	queue             trickleQueue // output that precedes out, and has a large frame; gnet gets it in pieces
	flushScheduled    bool         // the session is listed in loop.toFlush, so flush will be called
	closingBytes      int          // bytes of out up to the end of the error that ends the connection
	outboundCharge    int64        // bytes of this session in Env.Outbound
	kernelLimitLifted bool         // the client takes what is sent, so the kernel may buffer more for it
}

// output is the session's output, to append to.
func (s *session) output() []byte {
	if s.out == nil {
		s.out = s.loop.buffer()
	}
	s.scheduleFlush()
	return s.out
}

func (s *session) write(b []byte) { s.out = append(s.output(), b...) }

// writeLarge takes ownership of a large frame and adds it to the output. For a small frame, it only returns false.
func (s *session) writeLarge(frame []byte) bool {
	if len(frame) < memory.LargeBytes {
		return false
	}
	s.scheduleFlush()
	if s.state < stateClosing {
		s.progress.written += int64(len(s.out) + len(frame))
		// The earlier output moves to the queue first, so that the large frame does not overtake it.
		s.queue.append(s.out)
		s.queue.appendLarge(frame, s.server.Memory.LargeOut.Hold(cap(frame)))
		s.out = s.out[:0]
	}
	return true
}

// writeQueue writes as much of the queue as the socket takes in this turn, and schedules a flush for the rest.
func (s *session) writeQueue() {
	for s.queue.len() > 0 && s.conn.OutboundBuffered() == 0 {
		before := s.queue.len()
		n, err := s.queue.writePiece(s.conn)
		if err != nil || s.state == stateClosed {
			return
		}
		// The queued bytes are counted in written already. Only the bytes that TLS has added are new.
		s.progress.written += int64(n - (before - s.queue.len()))
		if s.loop.turnOver() {
			s.loop.yield(func() {
				s.runRecovering((*session).scheduleFlush)
				s.loop.flush()
			})
			return
		}
	}
	if s.queue.len() > 0 {
		// The socket is full, and gnet does not report when it has room. session.unpark polls and flushes again.
		s.unparkLater()
	}
}

// scheduleFlush has the loop flush the session at the end of this round.
func (s *session) scheduleFlush() {
	if !s.flushScheduled {
		s.flushScheduled = true
		s.loop.toFlush = append(s.loop.toFlush, s)
	}
}

// flushAcks writes the ranges of acks that producers have gathered.
func (s *session) flushAcks() {
	for i, p := range s.pendingAcks {
		p.flushAck()
		s.pendingAcks[i] = nil
	}
	s.pendingAcks = s.pendingAcks[:0]
}

// flush writes the output with one write. gnet keeps what the client does not take.
func (s *session) flush() {
	if s.state == stateClosed {
		return
	}
	s.endIfRevoked()
	s.flushAcks()
	s.flushScheduled = false // after flushAcks, which sets it
	if s.state >= stateClosing {
		// Later answers are dropped: after a write to a client that has closed, TCP would discard the
		// error that the client has yet to read.
		s.out = s.out[:s.closingBytes]
		s.closingBytes = 0
	}
	if out := s.out; len(out)+s.queue.len() > 0 {
		s.out = nil
		if err := s.send(out); err != nil || s.state == stateClosed {
			return
		}
		s.updateOutbound()
		if !s.kernelLimitLifted && s.readAheadLimit() == readAhead {
			// The client has taken enough to earn the full read-ahead, so it is known to read.
			s.kernelLimitLifted = true
			sys.LiftKernelLimit(s.conn.Fd())
		}
		if s.exceedsUnsentLimit() {
			s.drop(env.ClosedUnsent, "connection closed: the client does not read its answers")
			return
		}
	}
	if s.state == stateClosing {
		s.discard()
		s.shutdownWrite()
	}
}

// send writes out after the queue, and releases it. It may close the session.
func (s *session) send(out []byte) (err error) {
	n := len(out)
	if s.queue.len() == 0 {
		n, err = s.conn.Write(out)
	} else {
		s.queue.append(out)
		s.writeQueue()
	}
	s.progress.written += int64(n)
	s.loop.release(out)
	return err
}

// closeAfterOutput has the connection end when the client has what is in the output now.
func (s *session) closeAfterOutput() {
	s.state = stateClosing
	s.closingBytes = len(s.out)
	s.scheduleFlush()
}

// shutdownWrite closes the sending side once all output is sent. The client or checkDeadlines closes the connection later.
// If the node closed it while the client still sends, TCP would reset it, and the client could not read the error.
// checkDeadlines calls shutdownWrite again while output remains.
func (s *session) shutdownWrite() {
	if s.state != stateClosing || s.unsent() > 0 {
		return
	}
	if s.tlsConn != nil {
		s.tlsConn.EndWriting()
		if s.state == stateClosed || s.unsent() > 0 {
			return
		}
	}
	s.state = stateShut
	s.lastHeard = time.Now()
	if c, ok := s.conn.(interface{ CloseWrite() error }); ok { // a simulated socket has no descriptor
		_ = c.CloseWrite()
		return
	}
	sys.ShutdownWrite(s.conn.Fd())
}

// lingerTimeout is how long a client may take to close after the node has closed its sending side.
const lingerTimeout = 2 * time.Second

// unsent is how many bytes of flushed output the client has not taken.
func (s *session) unsent() int { return s.conn.OutboundBuffered() + s.queue.len() }

// outboundBytes is how many bytes of the session count in Env.Outbound. Large frames have their own budget.
func (s *session) outboundBytes() int64 { return int64(s.backlog()-s.queue.largeLen()) + s.readCharges }

// backlog is the bytes of answers that the client has not taken.
func (s *session) backlog() int { return len(s.out) + s.unsent() }

// exceedsUnsentLimit reports whether the client has left more output unread than it may.
func (s *session) exceedsUnsentLimit() bool {
	return int64(s.unsent()-s.queue.largeLen()) > s.server.Config().MostUnsent(s.server.Outbound.Load())
}

// updateOutbound brings the node's count of unsent bytes up to date with this session's.
func (s *session) updateOutbound() {
	if s.state == stateClosed {
		return
	}
	s.setOutboundCharge(s.outboundBytes())
}

// setOutboundCharge sets this session's share of Env.Outbound.
func (s *session) setOutboundCharge(bytes int64) {
	switch {
	case bytes == s.outboundCharge:
		return
	case bytes == 0:
		delete(s.loop.unsent, s)
	case s.outboundCharge == 0:
		s.loop.unsent[s] = struct{}{}
	}
	s.server.Outbound.Add(bytes - s.outboundCharge)
	s.outboundCharge = bytes
}
