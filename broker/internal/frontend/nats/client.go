package nats

import (
	"bytes"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
)

// enroll puts a client on the roster of the node. Only the reading goroutine calls it, before the client
// has a subscription.
//
// A client that an operator disconnects gets no -ERR, because clients give up for good after an error
// that they do not know.
func (c *conn) enroll() {
	name := strings.Join(strings.Fields(c.options.Name+" "+c.options.Lang+" "+c.options.Version), " ")
	c.client = c.server.Clients.Add(roster.NATS, c.identity, name, func() {
		c.log.Info("connection closed: an operator has disconnected the client")
		c.hangUpSoon()
	})
	c.enrolled.Store(true)
}

// noteSubject notes in the roster that the client uses a subject or filter. It leaves out inboxes, because anyone who
// knows the name of an inbox can read it.
func (c *conn) noteSubject(kind, subject string) {
	if !strings.HasPrefix(subject, "_INBOX.") {
		c.client.Note(roster.Use{Kind: kind, Subject: subject})
	}
}

// count counts a message that the subscription's client gets. If the message comes from a consumer, count also notes in
// the roster that the client uses that consumer.
func (s *subscription) count(m *message) {
	client := s.conn.client
	if !jsapi.IsRecord(m.answer, m.reply, m.head, m.data) {
		return
	}
	size := len(m.visibleSubject()) + len(m.head) + len(m.data)
	if !m.charged {
		s.conn.pacer.Queued(size)
	}
	if client == nil {
		return
	}
	client.Read(1, size)
	// The reply subject of a consumer's message is $JS.ACK.stream.consumer...
	names, fromConsumer := bytes.CutPrefix(m.reply, []byte(ackPrefix))
	noted := s.noted.Load() // "stream.consumer." of the consumer that was last noted in the roster
	if !fromConsumer || (noted != nil && bytes.HasPrefix(names, *noted)) {
		return
	}
	if tokens := strings.SplitN(string(names), ".", 3); len(tokens) == 3 && tokens[0] != "" {
		s.noted.Store(new([]byte(tokens[0] + "." + tokens[1] + ".")))
		about := aboutConsumer(tokens[0], tokens[1])
		client.Note(roster.Use{Kind: roster.Consume, Stream: about.Stream, Consumer: about.Consumer})
	}
}
