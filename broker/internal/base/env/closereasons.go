package env

import (
	"sync/atomic"
)

// CloseReason says why the node closed a connection that the client would have kept. The event loop checks each
// connection once a second:
//
//	handshake   no HELLO came within HandshakeTimeout of connecting, whatever else came
//	idle        nothing came for IdleTimeout
//	frame       a frame that is arriving stood still for FrameTimeout, or it is older than that and arrives slower than
//	            slowestFrame. If unfinished frames take more than half of InboundMemory, the time is an eighth, and the
//	            speed eight times as high
//	consumer    output waits for the client, and within SlowConsumerTimeout the client took neither all of it nor
//	            leastTaken. If the output of all clients takes more than OutboundMemory, the time is an eighth. A client
//	            that gives no credit is not slow: nothing is written for it, so nothing waits
//	unsent      more than twice Config.Backlog waits, because the client keeps asking and does not read the answers. If
//	            the output of all clients takes one and a half times OutboundMemory, less is enough: see Config.MostUnsent
//	vanished    the client's kernel does not acknowledge what the node sent, and has been silent for 10 seconds. If
//	            nothing is unacknowledged, TCP keepalive finds out in the same time
//
// For the first three, the client gets an IDLE error. A client that does not read cannot be told anything.
type CloseReason uint8

const (
	ClosedHandshake CloseReason = iota
	ClosedIdle
	ClosedFrame
	ClosedConsumer
	ClosedUnsent
	ClosedVanished
	CloseReasons // the number of reasons
)

var closeReasonNames = [CloseReasons]string{"handshake", "idle", "frame", "consumer", "unsent", "vanished"}

func (r CloseReason) String() string { return closeReasonNames[r] }

// Closures counts the connections that the node closed, each under its first reason. A connection that was refused for
// what it sent counts only as refused, whatever ends it after that.
type Closures [CloseReasons]atomic.Int64
