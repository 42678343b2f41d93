package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/outbox"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// senderPause is how long a sender waits after each buffer of messages while a subscriber has a large backlog.
// That lets subscribers get through a burst. A subscriber that stays slow is disconnected.
const senderPause = 5 * time.Millisecond

// say adds a line of the protocol to the client's outbox.
func (c *conn) say(line string) { c.out.Add(nil, func(b []byte) []byte { return append(b, line...) }) }

// message adds a message for a subscription to the client's outbox. It returns false if the connection has ended.
func (c *conn) message(sid string, m *message) bool {
	head := m.head
	if !c.headers.Load() {
		head = nil
	}
	c.counts.Got(len(head) + len(m.data))
	if m.hold != nil && len(head)+len(m.data) > largeBuffer {
		line := func(b []byte) []byte {
			return protocol.AppendMessageLine(b, sid, m.visibleSubject(), m.reply, head, m.data)
		}
		return c.out.AddLarge(m.hold, line, head, m.data, []byte("\r\n"))
	}
	return c.out.Add(&m.senderShouldPause, func(b []byte) []byte {
		return protocol.AppendMessage(b, sid, m.visibleSubject(), m.reply, head, m.data)
	})
}

// write writes to the client until the connection ends.
func (c *conn) write() {
	defer outbox.Close(c.socket)
	c.pacer.Ctx = c.server.ctx
	c.out.Write(c.socket, c.pacer.Next, c.spare)
}

// countUnsent adds more, which may be negative, to the node's unsent bytes. It returns the current limit for one client.
func (s *Server) countUnsent(more int64) (limit int64) {
	return s.Config().MostUnsent(s.Outbound.Add(more))
}
