package nats

import (
	"context"
	"sync"

	client "github.com/tidewire/tidewire/client/go"
)

// The native client accepts messages for a rate-limited stream slowly, from each connection in turn. The reading
// goroutine must not wait for that, because pings and messages for other streams follow on the same connection. So such
// messages wait in a queue of their connection, and a goroutine passes them on.
//
// A queued message stays charged to conn.transit, the connection's share of the node's memory for messages in flight.
// That limits the length of the queues.

// waitQueues has the messages of one connection that wait for the native client.
//
// A stream has an entry in byStream exactly as long as a goroutine runs serveQueue for it. The entry is empty while
// that goroutine hands over the last message. A new message must still queue then, or it could overtake that one.
type waitQueues struct {
	mu       sync.Mutex
	byStream map[string][]queued // by stream name; oldest first
}

// queued is a message in a queue.
type queued struct {
	*publication
	condition client.Condition
	answered  func(client.Ack, error) // gets the result from the native client
	refused   func(client.Ack, error) // gets the error if the native client does not accept the message
}

// enqueue queues a message if its stream has a rate limit, or if earlier messages wait. It reports whether it did.
func (c *conn) enqueue(m queued) bool {
	q := &c.queues
	name := m.target.stream.Name
	q.mu.Lock()
	defer q.mu.Unlock()
	waiting, hasGoroutine := q.byStream[name]
	if !hasGoroutine && c.server.rateLimit(m.target) == 0 {
		return false
	}
	if q.byStream == nil {
		q.byStream = make(map[string][]queued)
	}
	m.copyBytes()
	q.byStream[name] = append(waiting, m)
	if !hasGoroutine {
		m.publisher.Retain() // the messages may outlast the connection
		c.server.queueing.Go(func() {
			defer m.publisher.Release()
			c.serveQueue(name)
		})
	}
	return true
}

// serveQueue passes on the messages for a stream until none is left.
func (c *conn) serveQueue(stream string) {
	// A node that stops still stores the messages that it has read, so the server's cancellation does not apply.
	ctx := context.WithoutCancel(c.publishCtx)
	for {
		m, found := c.queues.next(stream)
		if !found {
			return
		}
		var err error = client.ErrUnknownStream
		// The stream may have been deleted during the wait. The native client would search for it for seconds, for each
		// queued message.
		if c.server.Catalog.State().StreamOf(m.Subject) != nil {
			err = m.handOver(ctx, m.condition, m.answered)
		}
		if err != nil {
			m.refused(client.Ack{}, err)
		}
	}
}

// next takes the oldest message for a stream. If there is none, it removes the queue.
func (q *waitQueues) next(stream string) (m queued, found bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	waiting := q.byStream[stream]
	if len(waiting) == 0 {
		delete(q.byStream, stream)
		return m, false
	}
	m = waiting[0]
	waiting[0] = queued{}
	q.byStream[stream] = waiting[1:]
	return m, true
}
