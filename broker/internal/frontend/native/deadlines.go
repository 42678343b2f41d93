package native

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// minFrameRate is the minimum rate, in bytes a second, of a frame that has been arriving for longer than
	// FrameTimeout. A link of 4 KiB/s achieves it, also with TLS.
	minFrameRate = 3 << 10
	// minReadProgress is how many of the waiting bytes a client has to take within SlowConsumerTimeout.
	minReadProgress = 64 << 10
)

// progress is what checkDeadlines remembers about a session.
type progress struct {
	frameBegan  time.Time // when the frame that is arriving began; zero if none is
	consumed    int64     // bytes ever taken from gnet
	written     int64     // bytes ever given to gnet, or to outbound.queue
	taken       int64     // of written, the bytes that the client had taken at takenAt
	takenAt     time.Time // zero while nothing waits
	takenBefore int64     // of written, the bytes that the client had taken when tookNothing was last called
	kernelAsked time.Time // when vanished last asked the kernel
	link        failures.Link

	reported      int64     // of written, the bytes that the client says it has received
	writtenBefore int64     // the value of written at the time unanswered
	unanswered    time.Time // when the first bytes arrived after the last write
}

// noteArrival tracks when the incomplete frame began. partial says that there is an incomplete frame, and consumed
// that the previous frame has just been served.
func (p *progress) noteArrival(partial, consumed bool, now time.Time) {
	switch {
	case !partial:
		p.frameBegan = time.Time{}
	case consumed || p.frameBegan.IsZero():
		p.frameBegan = now
	}
}

// checkDeadlines closes the connection if the client has exceeded one of its timeouts.
func (s *session) checkDeadlines(now time.Time) {
	if s.closingBytes > 0 { // the error that ends the connection is written when this round ends
		return
	}
	cfg := s.server.Config()
	s.shutdownWrite()
	s.checkMembers(now)
	silent := now.Sub(s.lastHeard)
	switch {
	case s.state == stateShut && silent > lingerTimeout, s.state >= stateClosing && silent > cfg.DrainTimeout:
		// The session is ending, and the client has had its time to read the error and close.
		s.hangUp()
	case s.vanished(now):
		s.drop(env.ClosedVanished, "connection closed: the client has vanished")
	case s.stuck(now, cfg.SlowConsumerTimeout):
		s.drop(env.ClosedConsumer, "connection closed: the client does not read what is sent to it")
	case s.tookNothing() && s.exceedsUnsentLimit():
		// flush checks this limit too. But the limit falls as the node's total of unsent bytes grows, so a session can
		// exceed it without a flush.
		s.drop(env.ClosedUnsent, "connection closed: the client does not read its answers")
	case s.state >= stateClosing:
		// The session is ending already, so the remaining timeouts do not apply.
	case s.state < stateReady:
		if now.Sub(s.since) > cfg.HandshakeTimeout {
			s.timeOut(env.ClosedHandshake, "no HELLO within %s", cfg.HandshakeTimeout)
		}
	case silent > s.idleTimeout():
		s.timeOut(env.ClosedIdle, "nothing came for %s: send PING if there is nothing else to send", s.idleTimeout())
	case s.frameLate(now, silent, cfg.FrameTimeout), s.uploadLate(now, cfg.FrameTimeout):
		s.timeOut(env.ClosedFrame, "a frame has not arrived completely within %s: send it without pauses", cfg.FrameTimeout)
	}
}

// frameLate reports whether an incomplete frame arrives too slowly.
func (s *session) frameLate(now time.Time, silent, limit time.Duration) bool {
	if s.progress.frameBegan.IsZero() {
		return false
	}
	memoryNeeded := s.reserveCharge > 0 || s.server.Inbound.Load() > s.server.Config().InboundMemory/2
	return tooSlow(int64(s.conn.InboundBuffered()), now.Sub(s.progress.frameBegan), silent, limit, memoryNeeded)
}

// tooSlow reports whether a frame arrives too slowly, given how many bytes of it have arrived, its age, and for how
// long the client has been silent.
// If other clients need the frame's memory, the limits are eight times as strict.
func tooSlow(arrived int64, age, silent, limit time.Duration, memoryNeeded bool) bool {
	slowest := float64(minFrameRate)
	if memoryNeeded {
		limit = limit / 8
		slowest = slowest * 8
	}
	return silent > limit || (age > limit && float64(arrived) < slowest*age.Seconds())
}

// stuck reports whether the client has read too little of its output for longer than limit. Bytes that the kernel
// holds count as unread, because gnet notices a slow reader's progress only when the socket buffer has much room again.
func (s *session) stuck(now time.Time, limit time.Duration) bool {
	p := &s.progress
	unsent := int64(s.unsent())
	if unsent == 0 {
		p.takenAt = time.Time{}
		return false
	}
	memoryNeeded := s.server.Outbound.Load() > s.server.Config().OutboundMemory ||
		(s.queue.largeLen() > 0 && s.server.Memory.LargeOut.Crowded())
	if memoryNeeded {
		limit /= 8
	}
	// The timeout restarts only after minReadProgress bytes, so a client cannot hold the memory by reading a few bytes
	// at a time.
	if taken := p.written - unsent - sys.Unacknowledged(s.conn.Fd()); taken-p.taken >= minReadProgress || p.takenAt.IsZero() {
		p.taken = taken
		p.takenAt = now
	}
	return now.Sub(p.takenAt) > limit
}

// tookNothing reports whether the client has taken nothing since the last call.
func (s *session) tookNothing() bool {
	taken := s.progress.written - int64(s.unsent())
	unchanged := taken == s.progress.takenBefore
	s.progress.takenBefore = taken
	return unchanged
}

// vanished reports whether the client's host has stopped answering at the TCP level. It asks the kernel at intervals.
func (s *session) vanished(now time.Time) bool {
	if now.Sub(s.progress.kernelAsked) < failures.CheckLinkEvery {
		return false
	}
	s.progress.kernelAsked = now
	return s.server.Failures.CheckLink(&s.progress.link, &s.identity, sys.TCPStateOf(s.conn.Fd()))
}

// timeOut ends the connection with an error that the client can read.
func (s *session) timeOut(why env.CloseReason, format string, args ...any) {
	s.countClosure(why)
	s.fatal(&wire.Error{Code: wire.CodeIdle, Bits: wire.ErrorRetriable, Message: fmt.Sprintf(format, args...)})
}

// drop ends the connection without an error, as the client does not read.
func (s *session) drop(why env.CloseReason, message string) {
	s.countClosure(why)
	if why != env.ClosedVanished {
		s.countRefusal(diagnose.ReasonSlowReader, message, wire.About{})
	}
	s.log.Warn(message, zap.Stringer("reason", why), zap.Int("unsent", s.unsent()))
	s.hangUp()
}

// hangUp closes the connection, and keeps the start time of the loop's current turn.
func (s *session) hangUp() {
	began := s.loop.turnBegan
	_ = s.loop.events.Close(s.socket()) // calls OnClose, which begins a new turn
	s.loop.turnBegan = began
}

// countClosure counts the closure, unless the session is ending already.
func (s *session) countClosure(why env.CloseReason) {
	if s.state < stateClosing {
		s.server.Closures[why].Add(1)
	}
}
