package nats

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file counts the failures of NATS clients and consumers, so that `tidewire why` can explain them.

// countRefusal counts an error that the client gets. Before CONNECT, only the reading goroutine may call it.
func (c *conn) countRefusal(reason, text string, about wire.About) {
	if c.route == nil {
		c.server.Failures.Add(failures.Refusal(roster.NATS, &c.identity, c.client.Name(), reason, text, about))
	}
}

// countRefusalOf counts err as a refusal, unless it is a routine JetStream error. what and about describe the request.
func (c *conn) countRefusalOf(what string, about wire.About, err error) {
	reason := diagnose.ReasonOther
	consumerAsNamed := wire.About{Consumer: about.Consumer} // takes precedence: err names the consumer without its stream
	if apiErr, is := errors.AsType[*jsapi.Error](err); is {
		if apiErr.Routine() {
			return
		}
	} else if e, is := errors.AsType[*client.Error](err); is {
		reason = e.Code.String()
		about = e.Or(about)
	} else if we := env.ToWire(err); we != nil {
		reason = we.Code.String()
	}
	c.countRefusal(reason, fmt.Sprintf("%s: %v", what, err), consumerAsNamed.Or(env.AboutOf(err)).Or(about))
}

// aboutConsumer converts the NATS names of a stream and a consumer to their names in Tidewire.
func aboutConsumer(stream, name string) wire.About {
	stream = importnames.StreamName(stream)
	return wire.About{Stream: stream, Consumer: importnames.ConsumerName(stream, name)}
}

// about returns the stream and the consumer that the subject of the request names.
func (q *call) about() wire.About {
	names := strings.Split(strings.Join(q.args, "."), ".")
	if len(names) > 1 && strings.HasPrefix(q.function.name, "CONSUMER.") {
		return aboutConsumer(names[0], names[1])
	}
	return wire.About{Stream: importnames.StreamName(names[0])}
}

// countEnd counts how a client's connection has ended. It also counts a normal close of a subscriber that was idle for
// long: a proxy may have closed the connection, and the subscriber misses messages until it reconnects.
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
		c.server.Failures.CutIfOld(&c.identity, c.lastHeard(),
			fmt.Sprintf("The NATS subscriber %q was idle when its connection closed, and misses messages until it reconnects.",
				c.client.Name()))
	}
	c.server.Failures.ClientEnded(&c.identity, c.since, err)
}

// countSlowReader counts a client that does not keep up with its messages. Any goroutine may call it.
func (c *conn) countSlowReader(kind, text string) {
	if c.enrolled.Load() {
		f := failures.Refusal(roster.NATS, &c.identity, c.client.Name(), diagnose.ReasonSlowReader, text, wire.About{})
		f.Kind = kind
		c.server.Failures.Add(f)
	}
}

// countFailure counts a failure of the consumer.
func (k *consumer) countFailure(kind, text string, detail wire.Detail) {
	st := k.stream.log.Stream()
	k.stream.server.Failures.Add(diagnose.Failure{
		Words:    text,
		Kind:     kind,
		Stream:   st.ID,
		Consumer: importnames.ConsumerName(st.Name, k.name),
		About:    wire.About{Detail: detail},
	})
}

// giveUp announces that a record gets no more deliveries, and calls then. If a stream stores the advisory e, that is
// the record's dead letter.
func (k *consumer) giveUp(e *jsapi.Event, why string, detail wire.Detail, then func()) {
	if k.stream.server.captures(e) {
		k.countFailure(diagnose.DeadLettered, why, detail)
	} else {
		k.countFailure(diagnose.Dropped, why, detail)
	}
	k.announce(e, then)
}

// refuse ends a pull request that exceeds a limit of the consumer. Most clients retry without telling the application.
func (k *consumer) refuse(p *pull, status string) {
	about := aboutConsumer(k.stream.name, k.name)
	p.conn.countRefusal(diagnose.ReasonOther,
		fmt.Sprintf("Pull from consumer %s: %s. Change the request, or raise that limit of the consumer.",
			about.Consumer, status), about)
	p.end(status)
}

// noteAckLimit tells the findings, at most once a second, that max_ack_pending holds records back.
func (k *consumer) noteAckLimit(now time.Time) {
	if k.ledger.Full() && now.Sub(k.ackLimitNoted) >= time.Second {
		k.ackLimitNoted = now
		k.countFailure(diagnose.AckLimit, strconv.Itoa(k.config.MaxAckPending), "")
	}
}
