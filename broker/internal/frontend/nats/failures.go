package nats

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/failures"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/roster"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/importnames"
)

// refused counts an error that the client gets. Before CONNECT, only the reading goroutine may call it.
func (c *conn) refused(reason, words string) {
	if c.route == nil {
		c.server.failures.Add(failures.Refusal(roster.NATS, &c.identity, c.client.Name(), reason, words))
	}
}

// refusedWith is refused for an error of the node or of JetStream. what names the request.
func (c *conn) refusedWith(what string, err error) {
	reason := diagnose.ReasonOther
	if own, is := errors.AsType[*jsapi.Error](err); is {
		if own.Routine() {
			return
		}
	} else if e, is := errors.AsType[*client.Error](err); is {
		reason = e.Code.String()
	} else if we := env.ToWire(err); we != nil {
		reason = we.Code.String()
	}
	c.refused(reason, fmt.Sprintf("%s: %v", what, err))
}

// countEnd counts how a client's connection has ended. A proxy closes an idle one in order, and the subscriber then
// misses messages.
func (c *conn) countEnd(err error) {
	if c.client == nil {
		return
	}
	c.mu.Lock()
	subscribes := false
	for _, s := range c.subs {
		subscribes = subscribes || !protocol.Inbox([]byte(s.filter))
	}
	c.mu.Unlock()
	if subscribes && errors.Is(err, io.EOF) {
		c.server.failures.CutIfOld(&c.identity, c.lastHeard(),
			fmt.Sprintf("The NATS subscriber %q was idle when its connection closed, and misses messages until it reconnects.", c.client.Name()))
	}
	c.server.failures.ClientEnded(&c.identity, c.since, err)
}

// readsSlowly counts a client that does not keep up with its messages. Any goroutine may call it.
func (c *conn) readsSlowly(kind, words string) {
	if c.enrolled.Load() {
		f := failures.Refusal(roster.NATS, &c.identity, c.client.Name(), diagnose.ReasonSlowReader, words)
		f.Kind = kind
		c.server.failures.Add(f)
	}
}

// failed counts a failure of the consumer.
func (k *consumer) failed(kind, words string) {
	st := k.stream.log.Stream()
	k.stream.server.failures.Add(diagnose.Failure{Words: words,
		Cause: diagnose.Cause{Kind: kind, Stream: st.ID, Consumer: importnames.ConsumerName(st.Name, k.name)}})
}

// giveUp announces that a record gets no more deliveries, and calls then. An advisory that a stream stores is its dead letter.
func (k *consumer) giveUp(e *jsapi.Event, why string, then func()) {
	if k.stream.server.captures(e) {
		k.failed(diagnose.DeadLettered, why)
	} else {
		k.failed(diagnose.Dropped, why)
	}
	k.announce(e, then)
}

// refuse ends a pull request that exceeds a limit of the consumer. Most clients retry without telling the application.
func (k *consumer) refuse(p *pull, status string) {
	p.conn.refused(diagnose.ReasonOther, fmt.Sprintf("Pull from consumer %s: %s. Change the request, or raise that limit of the consumer.",
		importnames.ConsumerName(k.stream.log.Stream().Name, k.name), status))
	p.end(status)
}

// noteAckLimit tells the findings, at most once a second, that max_ack_pending holds records back.
func (k *consumer) noteAckLimit(now time.Time) {
	if k.ledger.Full() && now.Sub(k.limited) >= time.Second {
		k.limited = now
		k.failed(diagnose.AckLimit, strconv.Itoa(k.config.MaxAckPending))
	}
}
