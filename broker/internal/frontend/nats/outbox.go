package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/outbox"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// pause is how long a sender waits after a buffer of messages, if it is far ahead of a subscriber. So subscribers get through a burst, but one
// that stays slow is disconnected.
const pause = 5 * time.Millisecond

// say adds a line of the protocol.
func (c *conn) say(line string) { c.out.Add(nil, func(b []byte) []byte { return append(b, line...) }) }

// message adds a message for a subscription. It returns false if the connection has ended.
func (c *conn) message(sid string, m *message) bool {
	head := m.head
	if !c.headers.Load() {
		head = nil
	}
	c.counts.Got(len(head) + len(m.data))
	if m.hold != nil && len(head)+len(m.data) > largeBuffer {
		line := func(b []byte) []byte { return protocol.AppendMessageLine(b, sid, m.name(), m.reply, head, m.data) }
		return c.out.AddLarge(m.hold, line, head, m.data, []byte("\r\n"))
	}
	return c.out.Add(&m.ahead, func(b []byte) []byte { return protocol.AppendMessage(b, sid, m.name(), m.reply, head, m.data) })
}

// write writes to the client until the connection ends.
func (c *conn) write() {
	defer outbox.Close(c.socket)
	c.paced.Ctx = c.server.ctx
	c.out.Write(c.socket, c.paced.Next, c.spare)
}

// countUnsent notes that more bytes wait for clients, or fewer. It returns how many may wait for one of them.
func (s *Server) countUnsent(more int64) (most int64) {
	return s.Config().MostUnsent(s.Outbound.Add(more))
}
