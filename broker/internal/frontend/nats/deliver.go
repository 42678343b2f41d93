package nats

import (
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// message is a message on its way to subscribers. A recipient must copy its bytes, or share hold, to keep them.
type message struct {
	subject, reply []byte
	head, data     []byte
	hold           *large.Hold // nil: it is not large
	recordSubject  []byte      // for a record that a consumer delivers: its own subject, which clients see
	answer         bool        // JetStream answers the client, on this node or over a link
	charged        bool        // it has come over a link, so the other node has charged the client's quotas

	// These fields limit who gets the message.
	only       *conn  // only this connection gets it
	except     *conn  // this connection does not get it
	group      string // only a member of this queue group gets it
	routed     bool   // it comes from another node, so only local clients get it; without group, only plain subscribers
	reassigned bool   // another node has sent it for a member of group that has left
	from       *tail  // it is a new record of a stream, which only subscriptions older than the record get
	offset     uint64 // of that record

	// deliver sets these.
	lastRecipient     *conn // the last connection that has got it
	senderShouldPause bool  // a subscriber has a large backlog, so the sender should pause
}

// visibleSubject is the subject that clients see.
func (m *message) visibleSubject() []byte {
	if m.recordSubject != nil {
		return m.recordSubject
	}
	return m.subject
}

// wants reports whether the message is for the subscription, whose filter matches.
func (s *subscription) wants(m *message) bool {
	switch {
	case m.only != nil:
		return s.conn == m.only
	case s.conn == m.except || s.conn.isLink: // a link carries only answers; other messages take the routes
		return false
	case m.routed && s.conn.route != nil: // a routed message is only for local clients
		return false
	case (m.routed || m.group != "") && s.queue != m.group:
		// The message is for one queue group, or is routed to the plain subscribers, whose group is empty.
		return false
	}
	return m.from == nil || s.tails.wants(m.from, m.offset)
}

// deliverNewRecord gives a new record of a stream to its subscribers. It reports whether one of them has a large backlog.
func (r *router) deliverNewRecord(from *tail, rec *streamrules.Record, hold *large.Hold) (shouldPause bool) {
	m := message{subject: rec.Subject, from: from, offset: rec.Offset}
	// Only the node that received the record delivers it, and only if subscribers did not get it before it was stored.
	if rec.Own && r.hasSubscriber(&m) && !protocol.AlreadyDelivered(rec.Record) {
		m.head = protocol.RecordHead(rec.Record)
		m.data = rec.Value
		if hold != nil { // the reader reuses its bytes
			m.data = slices.Clone(m.data)
			m.hold = hold
		}
		r.deliver(&m)
	}
	return m.senderShouldPause
}

// recipients is a pool of slices for the result of router.find.
var recipients = sync.Pool{New: func() any { return new([]*subscription) }}

// recycle returns a slice to the pool recipients.
func recycle(pooled *[]*subscription, found []*subscription) {
	clear(found)
	*pooled = found[:0]
	recipients.Put(pooled)
}

// hasSubscriber reports whether anybody would get the message.
func (r *router) hasSubscriber(m *message) bool {
	pooled := recipients.Get().(*[]*subscription)
	found := r.find(m, (*pooled)[:0])
	defer recycle(pooled, found)
	return len(found) > 0
}

// deliver gives a message to every plain subscriber, and to one member of each group. It returns whether anybody got
// the message. It never waits.
func (r *router) deliver(m *message) bool {
	pooled := recipients.Get().(*[]*subscription)
	found := r.find(m, (*pooled)[:0])
	defer recycle(pooled, found)
	delivered := false
	grouped := 0                  // found[:grouped] collects the members of queue groups
	routes := make([]*conn, 0, 8) // those that have got the message, once for all plain subscribers of their node
	for _, s := range found {
		switch {
		case s.queue != "":
			found[grouped] = s
			grouped++
		case s.conn.route == nil:
			// A local plain subscriber gets its own copy.
			delivered = s.deliver(m) || delivered
		case !slices.Contains(routes, s.conn):
			// Another node gets one copy, and passes it to all its plain subscribers.
			if s.deliver(m) {
				routes = append(routes, s.conn)
				delivered = true
			}
		}
	}
	// Each round moves the members of one queue group to the front, and gives the message to a random one of them.
	for groups := found[:grouped]; len(groups) > 0; {
		members := 1
		for i := 1; i < len(groups); i++ {
			if groups[i].queue == groups[0].queue {
				groups[i], groups[members] = groups[members], groups[i]
				members++
			}
		}
		first := rand.IntN(members)
		for i := range members {
			// If the chosen member cannot take the message, for example because it is leaving, the next one is tried.
			if groups[(first+i)%members].deliver(m) {
				delivered = true
				break
			}
		}
		groups = groups[members:]
	}
	return delivered
}

// deliver gives the message to the client, unless the subscription has ended or the client may not read the message.
func (s *subscription) deliver(m *message) bool {
	c := s.conn
	if s.revoked() {
		return false
	}
	if !s.mayGet(m) {
		if m.recordSubject != nil {
			s.reportWithheld()
		}
		return false
	}
	if c.route != nil {
		m.lastRecipient = c
		return c.forward(m, s.queue)
	}
	// The client may have asked to unsubscribe after a number of messages. Several goroutines can deliver at once, so
	// the count can pass that limit before the subscription is gone.
	got := s.got.Add(1)
	limit := s.max.Load()
	if limit > 0 && got > limit {
		return false
	}
	if limit > 0 && got == limit {
		defer c.unsubscribe(s)
	}
	m.lastRecipient = c
	s.count(m)
	return c.message(s.sid, m)
}

// onlyRecipient returns c if only this client may get its answers on a reply subject, and nil if all subscribers get
// them. Clients choose reply subjects freely. So with ACLs, an answer outside the inboxes goes only to the client,
// which could otherwise make the node publish to a subject that is denied to it.
func (c *conn) onlyRecipient(reply []byte) *conn {
	restricted := !c.unrestricted && !protocol.PrivateInbox(reply)
	if restricted || (c.isLink && c.server.router.hasSubscriber(&message{subject: reply, only: c})) {
		return c
	}
	return nil
}

// send sends an answer to a request of this client. With ACLs no other subscriber gets the answer, because the node has
// checked only this client's permissions.
func (c *conn) send(reply string, head, data []byte) { c.sendHeld(reply, head, data, nil) }

// sendHeld is send for an answer that may be large.
func (c *conn) sendHeld(reply string, head, data []byte, hold *large.Hold) {
	if reply == "" {
		return
	}
	m := message{subject: []byte(reply), head: head, data: data, hold: hold, answer: true, only: c}
	if c.unrestricted {
		m.only = c.onlyRecipient(m.subject)
	}
	c.server.router.deliver(&m)
}

// noResponders tells the client that nobody has got its request.
func (c *conn) noResponders(o *protocol.Operation) {
	if len(o.Reply) > 0 && c.options.NoResponders {
		c.server.router.deliver(&message{
			subject: o.Reply,
			head:    protocol.Status("503", "Nats-Subject: "+string(o.Subject)),
			only:    c,
		})
	}
}
