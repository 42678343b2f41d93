package nats

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// push is the state of a consumer that sends its records to a subject without being asked.
type push struct {
	lastRecipient      *conn     // the connection that got the last record
	nextHeartbeat      time.Time // when the next heartbeat is due, or the next check of the permissions
	unread             int       // bytes that were sent and that the client has not confirmed by flow control
	flowReply          string    // the reply subject of the unanswered flow control request; empty: there is none
	flowBytes          int       // the value of unread when that request was sent
	awaitsCreateAnswer bool      // the creator has no answer yet, and may want to prepare its subscription first
	rights             rights    // of the client that created the consumer; nil: it needs none
	haltReason         string    // why those permissions do not suffice; empty: they do
}

// flowWindow is how many bytes a client with flow control gets before it has to say that it has read some.
const flowWindow = 2 << 20

// flowPrefix begins the subjects on which clients say that they have read everything so far.
const flowPrefix = "$JS.FC."

// listens reports whether a client is there for the records of a push consumer. Many clients make the
// consumer first, and subscribe then.
func (k *consumer) listens() bool {
	return k.stream.server.router.hasSubscriber(k.pushMessage(nil))
}

// pushMessage returns a message with a status for the clients of a push consumer.
func (k *consumer) pushMessage(head []byte) *message {
	return &message{subject: []byte(k.config.DeliverTo), group: k.config.DeliverGroup, head: head}
}

// creatorRights returns the rights of the creator of a push consumer.
func (s *Server) creatorRights(creator *auth.Identity) rights {
	if creator == nil {
		return nil
	}
	return s.creatorRightsOf(*creator)
}

// checkHalted reports whether the consumer's creator lacks a permission, and updates push.haltReason.
func (k *consumer) checkHalted() bool {
	was := k.push.haltReason
	k.push.haltReason = ""
	if k.push.rights != nil {
		if err := scope.Authorize(k.push.rights, k.name, nil, k.config.Scope(k.stream.log.Stream())); err != nil {
			k.push.haltReason = err.Error()
			if was == "" {
				k.log.Warn("a push consumer delivers nothing, because the client that created it has lost a permission",
					zap.Error(err))
			}
		}
	}
	return k.push.haltReason != ""
}

// pushAll delivers the available records, or a heartbeat. A halted consumer sends no heartbeats, so its clients notice.
func (k *consumer) pushAll(now time.Time) {
	if k.push.awaitsCreateAnswer || k.checkHalted() {
		// nextHeartbeat only serves as a timer here, so that the consumer checks again in a second.
		k.push.nextHeartbeat = now.Add(time.Second)
		return
	}
	for k.listens() {
		k.askForFlow()
		outboxFull := k.push.lastRecipient != nil && !k.push.lastRecipient.hasRoom(k.mailbox.wake)
		if outboxFull || (k.config.FlowControl && k.push.unread > flowWindow) {
			break
		}
		r, m := k.next(now)
		if r == nil {
			break
		}
		m.subject = []byte(k.config.DeliverTo)
		m.group = k.config.DeliverGroup
		if !k.deliver(&m, r, now) {
			break
		}
		k.push.lastRecipient = m.lastRecipient
		k.push.nextHeartbeat = time.Time{} // the idle time starts again; the next heartbeat is scheduled below
		k.push.unread += m.size()
	}
	if k.config.Heartbeat == 0 {
		k.push.nextHeartbeat = time.Time{}
		return
	}
	if !k.push.nextHeartbeat.IsZero() && !k.push.nextHeartbeat.After(now) {
		var stalled []string
		if k.push.flowReply != "" {
			// The client may have missed the flow control request. The heartbeat repeats its reply subject.
			stalled = append(stalled, "Nats-Consumer-Stalled: "+k.push.flowReply)
		}
		k.stream.server.router.deliver(k.pushMessage(k.heartbeat(stalled...)))
		k.push.nextHeartbeat = time.Time{}
	}
	if k.push.nextHeartbeat.IsZero() {
		k.push.nextHeartbeat = now.Add(k.config.Heartbeat)
	}
}

// askForFlow sends a flow control request if one is due. That can be right after an answer: a large message that was
// sent since the last request may fill the window alone.
func (k *consumer) askForFlow() {
	if k.config.FlowControl && k.push.flowReply == "" && k.push.unread > flowWindow/2 {
		k.push.flowReply = fmt.Sprintf("%s%s.%s.%x", flowPrefix, k.stream.name, k.name, rand.Uint32())
		k.push.flowBytes = k.push.unread
		ask := k.pushMessage(protocol.Status("100 FlowControl Request"))
		ask.reply = []byte(k.push.flowReply)
		k.stream.server.router.deliver(ask)
	}
}

// flow serves the answer to a flow control request.
func (c *conn) flow(o *protocol.Operation) error {
	subject := string(o.Subject)
	f := strings.Split(subject[len(flowPrefix):], ".")
	if len(f) != 3 {
		return jsapi.ErrNoConsumer
	}
	s, err := c.server.streamNamed(f[0])
	if err != nil {
		return err
	}
	k := s.running(f[1])
	if k == nil { // a consumer that is not running has sent no request
		return jsapi.ErrNoConsumer
	}
	c.postTo(k, len(subject), func() {
		if k.push.flowReply == subject {
			// The subject ends in a random token that only a subscriber has seen, so no other client can answer. The
			// answer confirms the bytes sent before the request, not those sent since.
			k.push.unread -= k.push.flowBytes
			k.push.flowReply = ""
			k.push.flowBytes = 0
		}
	})
	return nil
}

// subscribed wakes the push consumers that send to a subject that the filter matches.
func (s *Server) subscribed(sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k := range s.pushing {
		if wire.Match(sub.filter, k.settings.Load().Config.DeliverTo) {
			k.wake()
		}
	}
}
