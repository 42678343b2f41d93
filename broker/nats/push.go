package nats

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// push is the state of a consumer that sends its records to a subject without being asked.
type push struct {
	to       *conn     // got the last record
	beat     time.Time // when the next heartbeat is due
	unread   int       // bytes since the client last said that it had read all
	asked    string    // the reply subject of a flow control request without an answer; empty: there is none
	askedFor int       // unread when it was sent
}

// flowWindow is how many bytes a client with flow control gets before it has to say that it has read some.
const flowWindow = 2 << 20

// flowPrefix begins the subjects on which clients say that they have read everything so far.
const flowPrefix = "$JS.FC."

// listens reports whether a client is there for the records of a push consumer. Many clients make the consumer first, and subscribe then.
func (k *consumer) listens() bool {
	return k.stream.server.router.listens(&message{subject: []byte(k.config.DeliverTo)})
}

// pushAll sends what there is.
func (k *consumer) pushAll(now time.Time) {
	for k.listens() {
		if k.push.to != nil && !k.push.to.hasRoom(k) || k.config.FlowControl && k.push.unread > flowWindow {
			break
		}
		r, left := k.next()
		if r == nil {
			break
		}
		size := len(r.subject) + len(r.head) + len(r.data) + 100
		if !k.deliver(k.config.DeliverTo, r, left, now) {
			break
		}
		k.push.beat = time.Time{}
		if k.push.unread += size; k.config.FlowControl && k.push.asked == "" && k.push.unread > flowWindow/2 {
			k.push.asked = fmt.Sprintf("%s%s.%s.%x", flowPrefix, k.stream.log.Stream().Name, k.name, rand.Uint32())
			k.push.askedFor = k.push.unread
			k.stream.server.router.deliver(&message{subject: []byte(k.config.DeliverTo), reply: []byte(k.push.asked), head: status("100 FlowControl Request")}, nil)
		}
	}
	if k.config.Heartbeat == 0 {
		return
	}
	if !k.push.beat.IsZero() && !k.push.beat.After(now) && k.listens() {
		var stalled []string
		if k.push.asked != "" {
			stalled = append(stalled, "Nats-Consumer-Stalled: "+k.push.asked)
		}
		k.stream.server.router.deliver(&message{subject: []byte(k.config.DeliverTo), head: k.heartbeat(stalled...)}, nil)
		k.push.beat = time.Time{}
	}
	if k.push.beat.IsZero() {
		k.push.beat = now.Add(k.config.Heartbeat)
	}
}

// flow serves the answer to a flow control request.
func (c *conn) flow(subject string) {
	f := strings.Split(subject[len(flowPrefix):], ".")
	if len(f) != 3 {
		return
	}
	if k, err := c.server.consumer(f[0], f[1]); err == nil {
		k.do(func() {
			if k.push.asked == subject {
				k.push.unread -= k.push.askedFor
				k.push.asked, k.push.askedFor = "", 0
			}
		})
	}
}

// subscribed wakes the push consumers that send to a subject that the filter matches.
func (s *Server) subscribed(sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k := range s.pushing {
		if wire.Match(sub.filter, k.shown.Load().DeliverTo) {
			k.wake()
		}
	}
}
