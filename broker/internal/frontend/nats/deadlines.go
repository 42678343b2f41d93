package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// ageAt returns the age of the connection in nanoseconds, at least 1. A step of the wall clock does not change it.
func (c *conn) ageAt(t time.Time) int64 { return max(int64(t.Sub(c.since)), 1) }

func (c *conn) lastHeard() time.Time { return c.since.Add(time.Duration(c.heardAt.Load())) }

// checkDeadlines pings a silent client, and closes the connection if the client has exceeded a timeout.
// The server calls it at intervals.
func (c *conn) checkDeadlines(now time.Time, limits *env.Config) {
	since := func(age int64) time.Duration { return time.Duration(c.ageAt(now) - age) }
	partial := c.partialSince.Load()
	silent := since(c.heardAt.Load())
	frameStalls := partial != 0 && since(partial) > limits.FrameTimeout && silent > limits.FrameTimeout/4
	// A client gets less time if others wait for the memory of its large message.
	frameBlocks := partial != 0 && since(partial) > limits.FrameTimeout/8 && c.upload.Hold().Blocks()
	stall := limits.SlowConsumerTimeout / 8
	if c.isLink { // the other node may wait for memory, and it disconnects its own clients sooner
		stall = limits.SlowConsumerTimeout / 2
	}
	if c.out.Lags(now) {
		c.countSlowReader(diagnose.ReaderLags, "")
	}
	switch {
	case c.route != nil:
		c.checkRoute(now)
	case !c.connected.Load() && now.Sub(c.since) > limits.HandshakeTimeout:
		c.drop(env.ClosedHandshake, "the client did not say who it is")
	case c.out.Stuck(now, 2*limits.SlowConsumerTimeout):
		// The timeout is doubled, because the kernel wakes a writer only when the client has taken 128 KiB.
		c.drop(env.ClosedConsumer, "the client does not read what it gets")
	case c.out.Blocks(now, stall, limits.SlowConsumerTimeout):
		c.drop(env.ClosedConsumer, "the client does not read its large messages, and others wait for their memory")
	case c.upload.Queued(): // the node makes the client wait for memory, so the timeouts below do not apply
	case frameStalls, frameBlocks:
		c.drop(env.ClosedFrame, "a message is incomplete")
	case silent > limits.IdleTimeout && now.Sub(c.out.LastSlowWrite()) > limits.IdleTimeout:
		// A client that still reads slowly is spared, because its PING may be queued after many messages.
		c.say("-ERR 'Stale Connection'\r\n")
		c.drop(env.ClosedIdle, "the client was silent for too long")
	case silent > limits.IdleTimeout/2 && c.pinged.CompareAndSwap(false, true):
		c.say("PING\r\n")
	}
}

// drop closes the connection at once, after what can be sent without waiting.
func (c *conn) drop(cause env.CloseReason, why string) {
	if c.route != nil {
		c.log.Warn("the route to another node ends, and messages for its clients are lost until the next one: " + why)
	} else {
		c.server.Closures[cause].Add(1)
		if cause == env.ClosedConsumer {
			c.counts.TooSlow()
			c.countSlowReader(diagnose.Refused, "connection closed: "+why)
		}
		c.log.Info("connection closed: " + why)
	}
	c.hangUp()
}
