package broker

import (
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
)

// closeReason says why the node closed a connection that the client would have kept. The loop checks each connection once a second:
//
//	handshake   no HELLO came within HandshakeTimeout of connecting, whatever else came
//	idle        nothing came for IdleTimeout
//	frame       a frame that is arriving stood still for FrameTimeout, or it is older than that and arrives slower than
//	            slowestFrame. If unfinished frames take more than half of InboundMemory, the time is an eighth, and the
//	            speed eight times as high
//	consumer    output waits for the client, and within SlowConsumerTimeout the client took neither all of it nor
//	            leastTaken. If the output of all clients takes more than OutboundMemory, the time is an eighth. A client
//	            that gives no credit is not slow: nothing is written for it, so nothing waits
//	unsent      more than twice Config.backlog waits, because the client keeps asking and does not read the answers. If
//	            the output of all clients takes one and a half times OutboundMemory, less is enough: see Config.mostUnsent
//	vanished    the client's kernel does not acknowledge what the node sent, and has been silent for vanishedAfter. If
//	            nothing is unacknowledged, TCP keepalive finds out in the same time
//
// For the first three, the client gets an IDLE error. A client that does not read cannot be told anything.
type closeReason uint8

const (
	closedHandshake closeReason = iota
	closedIdle
	closedFrame
	closedConsumer
	closedUnsent
	closedVanished
	closeReasons
)

var closeReasonNames = [closeReasons]string{"handshake", "idle", "frame", "consumer", "unsent", "vanished"}

func (r closeReason) String() string { return closeReasonNames[r] }

// closures counts the connections that the node closed, each by the first reason. A connection that was refused for what it sent counts as
// refused only, whatever ends it after that.
type closures [closeReasons]atomic.Int64

const (
	// slowestFrame is how fast a frame that is older than FrameTimeout has to arrive, in bytes a second. One byte now and then is not
	// enough.
	slowestFrame = 4 << 10
	// leastTaken is how many of the waiting bytes a client has to take within SlowConsumerTimeout.
	leastTaken = 64 << 10
	// vanishedAfter is how long a client's kernel may be silent while the node's kernel sends it unacknowledged data again.
	vanishedAfter = 10 * time.Second
	// vanishedEvery is how often the node asks its kernel about a silent client, as that is a system call.
	vanishedEvery = 3 * time.Second
)

// progress is what checkDeadlines remembers about a session.
type progress struct {
	frameBegan  time.Time // when the frame that is arriving began; zero if none is
	written     int64     // bytes ever given to gnet
	taken       int64     // of written, the bytes that the client had taken at takenAt
	takenAt     time.Time // zero while nothing waits
	takenBefore int64     // of written, the bytes that the client had taken when tookNothing was last called
	kernelAsked time.Time // when vanished last asked the kernel
}

// arrived notes whether a frame is arriving. consumed tells that the one before it has been served.
func (p *progress) arrived(partial, consumed bool, now time.Time) {
	switch {
	case !partial:
		p.frameBegan = time.Time{}
	case consumed || p.frameBegan.IsZero():
		p.frameBegan = now
	}
}

func (s *session) checkDeadlines(now time.Time) {
	cfg := s.node.config()
	s.shut()
	s.checkMembers(now)
	silent := now.Sub(s.heard)
	switch {
	case s.state == stateShut && silent > lingering, s.state >= stateClosing && silent > cfg.DrainTimeout:
		s.hangUp()
	case s.vanished(now, silent):
		s.drop(closedVanished, "connection closed: the client has vanished")
	case s.stuck(now, cfg.SlowConsumerTimeout):
		s.drop(closedConsumer, "connection closed: the client does not read what is sent to it")
	case s.tookNothing() && s.leavesMuch():
		s.drop(closedUnsent, "connection closed: the client does not read its answers")
	case s.state >= stateClosing:
	case s.state < stateReady:
		if now.Sub(s.since) > cfg.HandshakeTimeout {
			s.timeOut(closedHandshake, "no HELLO within %s", cfg.HandshakeTimeout)
		}
	case silent > s.idleTimeout():
		s.timeOut(closedIdle, "nothing came for %s: send PING if there is nothing else to send", s.idleTimeout())
	case s.frameLate(now, silent, cfg.FrameTimeout):
		s.timeOut(closedFrame, "a frame has not arrived whole within %s: send it without pauses", cfg.FrameTimeout)
	}
}

func (s *session) frameLate(now time.Time, silent, limit time.Duration) bool {
	if s.progress.frameBegan.IsZero() {
		return false
	}
	age, slowest := now.Sub(s.progress.frameBegan), float64(slowestFrame)
	if s.node.inbound.Load() > s.node.config().InboundMemory/2 { // the others need the memory
		limit, slowest = limit/8, slowest*8
	}
	return silent > limit || age > limit && float64(s.conn.InboundBuffered()) < slowest*age.Seconds()
}

// stuck reports whether the client has left its output for too long. Bytes that the kernel holds count as not taken: gnet sees that a
// client reads slowly only when the kernel has much room again.
func (s *session) stuck(now time.Time, limit time.Duration) bool {
	p := &s.progress
	unsent := int64(s.unsent())
	if unsent == 0 {
		p.takenAt = time.Time{}
		return false
	}
	if s.node.outbound.Load() > s.node.config().OutboundMemory { // the others need the memory
		limit /= 8
	}
	if taken := p.written - unsent - unacknowledged(s.conn.Fd()); taken-p.taken >= leastTaken || p.takenAt.IsZero() {
		p.taken, p.takenAt = taken, now
	}
	return now.Sub(p.takenAt) > limit
}

// tookNothing reports whether the client has taken nothing since the last call.
func (s *session) tookNothing() bool {
	taken := s.progress.written - int64(s.unsent())
	idles := taken == s.progress.takenBefore
	s.progress.takenBefore = taken
	return idles
}

// vanished asks the kernel from time to time whether the kernel of a silent client still answers.
func (s *session) vanished(now time.Time, silent time.Duration) bool {
	if silent < vanishedAfter || now.Sub(s.progress.kernelAsked) < vanishedEvery {
		return false
	}
	s.progress.kernelAsked = now
	return unanswered(s.conn.Fd()) > vanishedAfter
}

// timeOut ends the connection with an error that the client can read.
func (s *session) timeOut(why closeReason, format string, args ...any) {
	s.countClosure(why)
	s.fatal(&wire.Error{Code: wire.CodeIdle, Bits: wire.ErrorRetriable, Message: fmt.Sprintf(format, args...)})
}

// drop ends the connection without an error, as the client does not read.
func (s *session) drop(why closeReason, say string) {
	s.countClosure(why)
	s.log.Warn(say, zap.Stringer("reason", why), zap.Int("unsent", s.unsent()))
	s.hangUp()
}

// hangUp closes the connection. The loop's turn goes on.
func (s *session) hangUp() {
	began := s.loop.began
	_ = s.loop.events.Close(s.socket()) // calls OnClose, which changes began
	s.loop.began = began
}

// countClosure counts the closure, unless the session is ending already.
func (s *session) countClosure(why closeReason) {
	if s.state < stateClosing {
		s.node.closures[why].Add(1)
	}
}
