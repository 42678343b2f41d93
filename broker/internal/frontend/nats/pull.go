package nats

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
)

// pull is a pull request (CONSUMER.MSG.NEXT) that waits for records of a consumer.
type pull struct {
	conn          *conn
	reply         []byte
	only          *conn     // the only connection that gets the records; nil: all subscribers of reply do
	recordsLeft   int       // records that may still be sent
	bytesLeft     int       // bytes that may still be sent; 0: no limit
	sent          int       // records that were sent
	noWait        bool      // ends when there are no more records
	expires       time.Time // zero: never
	heartbeat     time.Duration
	nextHeartbeat time.Time // when it gets the next heartbeat
}

// next serves a request for records. They come as messages of their own, and a status ends them.
func (q *call) next() (any, error) {
	q.pull(q.args[0], q.args[1], q.body, q.reply)
	return nil, nil
}

// askAgain ends a request for records of a stream without a leader. Clients repeat the request at once,
// so the answer waits for a second.
func (q *call) askAgain() {
	backoff.Sleep(q.server.ctx, time.Second)
	q.send(q.reply, protocol.Status(leaderChanged), nil)
}

// pull parses a pull request, and gives it to the named consumer if the client may use that.
func (c *conn) pull(stream, name string, body []byte, reply string) {
	r, err := jsapi.ParsePull(body)
	if err != nil {
		c.send(reply, protocol.Status("400 Bad Request - "+err.Error()), nil)
		return
	}
	p := &pull{
		conn:        c,
		reply:       []byte(reply),
		only:        c.onlyRecipient([]byte(reply)),
		recordsLeft: r.Batch,
		bytesLeft:   r.MaxBytes,
		noWait:      r.NoWait,
	}
	now := time.Now()
	if r.Expires > 0 {
		p.expires = now.Add(r.Expires)
	}
	if r.Heartbeat > 0 {
		p.heartbeat = max(r.Heartbeat, time.Millisecond)
		p.nextHeartbeat = now.Add(p.heartbeat)
	}
	c.server.withConsumer(stream, name, c.transit, len(stream)+len(name)+2*len(reply), func(k *consumer, err error) {
		if err == nil {
			if err = c.mayConsume(k); err != nil {
				c.countRefusalOf("Publish", aboutConsumer(stream, name), err)
				c.sayViolation("Publish", nextPrefix+stream+"."+name, err)
			}
		} else if e, is := errors.AsType[*jsapi.Error](err); is && e.Code == 404 {
			about := aboutConsumer(stream, name)
			if e.Number == jsapi.ErrNoConsumer.Number {
				about.Detail = wire.DetailNoConsumer
			}
			c.countRefusal(diagnose.ReasonOther,
				fmt.Sprintf("Pull from consumer %s of stream %s: %v", name, stream, err), about)
		}
		if e, is := errors.AsType[*wire.Error](err); is && e.Detail == wire.DetailReadOnly {
			c.send(reply, protocol.Status("409 "+e.Message), nil)
		} else if err != nil {
			// The client gets the "no responders" status, as if nobody served the subject.
			c.send(reply, protocol.Status("503", "Nats-Subject: "+nextPrefix+stream+"."+name), nil)
		} else if !c.postTo(k, len(reply), func() { k.addPull(p, &r) }) {
			k.endPull(p)
		}
	})
}

// addPull queues a pull request, or refuses it.
func (k *consumer) addPull(p *pull, r *jsapi.PullRequest) {
	k.lastUsed = time.Now()
	k.ownAccounts(p.conn.identity.Name)
	switch refusal := k.config.Refuses(r); {
	case refusal != "":
		k.refuse(p, refusal)
	case len(k.pulls) >= k.config.MaxWaiting && !k.dropGonePulls():
		k.refuse(p, "409 Exceeded MaxWaiting")
	case len(k.pulls) > 0 && k.state.Take(p.size()) != nil:
		// The first request needs no memory, so that the consumer still works when the node is short of it.
		k.refuse(p, "409 Exceeded MaxWaiting: the node has no memory for more requests")
	default:
		k.pulls = append(k.pulls, p)
	}
}

// dropGonePulls drops the pull requests whose reply subject has no subscriber. It reports whether it dropped any.
func (k *consumer) dropGonePulls() bool {
	had := len(k.pulls)
	k.pulls = slices.DeleteFunc(k.pulls, func(p *pull) bool {
		return !k.stream.server.router.hasSubscriber(&message{subject: p.reply, only: p.only})
	})
	return len(k.pulls) < had
}

// end tells the client that it gets no more records, and why.
func (p *pull) end(why string, lines ...string) { p.sendStatus(protocol.Status(why, lines...)) }

// sendStatus sends a status. It returns false if nobody listens.
func (p *pull) sendStatus(head []byte) bool {
	return p.conn.server.router.deliver(&message{subject: p.reply, only: p.only, head: head})
}

// endUnfinished ends the request with a status, and tells the client how many messages and bytes it has not got.
func (p *pull) endUnfinished(why string) {
	p.end(why, "Nats-Pending-Messages: "+strconv.Itoa(p.recordsLeft), "Nats-Pending-Bytes: "+strconv.Itoa(p.bytesLeft))
}

// pullAll delivers records to the open pull requests, in turns: the first gets one record, and moves to the end of the
// queue. It stops when there is no record, or when no client has room in its outbox.
func (k *consumer) pullAll(now time.Time) {
	drained := false // the consumer has no more records now
	// withoutRoom counts the requests skipped since the last delivery. The loop ends when it has skipped them all.
	for withoutRoom := 0; withoutRoom < len(k.pulls); {
		p := k.pulls[0]
		if !p.expires.IsZero() && !p.expires.After(now) {
			k.pulls = k.pulls[1:]
			p.endUnfinished("408 Request Timeout")
			continue
		}
		if !p.conn.hasRoom(k.mailbox.wake) {
			k.pulls = append(k.pulls[1:], p)
			withoutRoom++
			continue
		}
		r, m := k.next(now)
		if r == nil {
			// A consumer that waits for its index or for memory may have more records. A no_wait request must not get
			// "404 No Messages" from it.
			drained = !k.indexing && !k.largeTurn.Waits()
			break
		}
		m.subject = p.reply
		m.only = p.only
		size := m.size()
		if p.bytesLeft > 0 && size > p.bytesLeft {
			k.giveBack(r)
			k.pulls = k.pulls[1:]
			p.endUnfinished("409 Message Size Exceeds MaxBytes")
			continue
		}
		if !k.deliver(&m, r, now) {
			// Nobody subscribes to the reply subject any more, so the request is dropped without a status.
			k.pulls = k.pulls[1:]
			continue
		}
		withoutRoom = 0
		p.recordsLeft--
		p.sent++
		if p.bytesLeft > 0 {
			p.bytesLeft -= size
			if p.bytesLeft <= 0 {
				p.recordsLeft = 0
			}
		}
		k.pulls = k.pulls[1:]
		if p.recordsLeft > 0 {
			if p.heartbeat > 0 {
				p.nextHeartbeat = now.Add(p.heartbeat)
			}
			k.pulls = append(k.pulls, p)
		} else if p.bytesLeft > 0 {
			// The request has got all its messages, but not all its bytes. The status tells the client how many are
			// left.
			p.endUnfinished("409 Batch Completed")
		}
	}
	k.pulls = slices.DeleteFunc(k.pulls, func(p *pull) bool { return k.serveIdlePull(p, now, drained) })
}

// serveIdlePull times out a pull request for which there is no record now, or sends its heartbeat. It returns true if
// the request has ended. drained says that the consumer has no more records, rather than having to wait for some.
func (k *consumer) serveIdlePull(p *pull, now time.Time, drained bool) (over bool) {
	switch {
	case !p.expires.IsZero() && !p.expires.After(now):
		p.endUnfinished("408 Request Timeout")
		return true
	case p.noWait && drained && (p.expires.IsZero() || p.sent > 0):
		// A no_wait request with an expiry waits for its first record. Without an expiry, it does not wait at all.
		p.end("404 No Messages")
		return true
	case p.heartbeat > 0 && !p.nextHeartbeat.After(now):
		p.nextHeartbeat = now.Add(p.heartbeat)
		return !p.sendStatus(k.heartbeat())
	}
	return false
}

// heartbeat is what clients get if there are no records for some time.
func (k *consumer) heartbeat(lines ...string) []byte {
	last := k.ledger.Delivered
	return protocol.Status("100 Idle Heartbeat", append([]string{
		fmt.Sprintf("Nats-Last-Consumer: %d", last.Consumer),
		fmt.Sprintf("Nats-Last-Stream: %d", last.Stream),
	}, lines...)...)
}

// deliver sends the message of a record. If nobody listens, it gives the record back and returns false.
func (k *consumer) deliver(m *message, r *messages.Message, now time.Time) bool {
	if !k.stream.server.router.deliver(m) {
		k.giveBack(r)
		return false
	}
	r.Hold.Release()
	if why, again := k.ledger.Redelivery(r.Offset); again {
		k.countFailure(diagnose.Redelivered, why, "")
	}
	k.ledger.NoteDelivered(r.Offset, now) // if the message is lost on its way, it is redelivered
	k.pace.Sent(k.config, k.storedAt(r), m.size(), now)
	k.lastUsed = now
	return true
}

// size is what a message counts against max_bytes. Clients count the same, and ask for more when they have got it all.
func (m *message) size() int { return len(m.recordSubject) + len(m.reply) + len(m.head) + len(m.data) }
