//go:build sim || faults

package conformance_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

var natsDoor = &adapter[*natsConn]{
	description: description{
		name: "NATS",
		requests: func(t *testing.T) []string {
			return slices.Concat(inSource(t, "../nats/*.go", `\{name: "([A-Z.]+)",.* serve: `), inSource(t, "../natscodec/protocol/*.go", `\{"([A-Z]+)", Verb`))
		},
		lacks: map[operation]string{put: "clients of key-value stores publish", restore: "the node has no snapshots of JetStream"},
		beside: map[string]string{
			"they concern the connection, and no stream":        "CONNECT PING PONG UNSUB",
			"they describe, and return no record":               "INFO STREAM.INFO STREAM.LIST STREAM.NAMES CONSUMER.INFO CONSUMER.LIST CONSUMER.NAMES",
			"it changes when a consumer delivers, and not what": "CONSUMER.PAUSE",
		},
	},
	dial: dialNATS,
	do: []way[*natsConn]{
		{route{publish, "HPUB", "PUB HPUB"}, func(n *natsConn, c *cell) ([]string, error) {
			head := "NATS/1.0\r\nTidewire-Key: " + string(c.record.Key) + "\r\n" // as NATS clients see a key
			for _, h := range c.record.Headers {
				head += h.Name + ": " + string(h.Value) + "\r\n"
			}
			m, err := n.ask(c, c.record.Subject, head+"\r\n", string(c.record.Value))
			if strings.HasPrefix(m.head, "NATS/1.0 503") { // a publish waits for a leader, so this is final
				return nil, errors.New("no stream has the subject")
			}
			return failure(decode(m, err))
		}},
		{route{read, "push consumer", "CONSUMER.CREATE SUB"}, func(n *natsConn, c *cell) ([]string, error) {
			n.send(fmt.Sprintf("SUB %s.push 2\r\n", n.Inbox))
			if _, err := n.api(c, "CONSUMER.CREATE.%s", `{"stream_name":%q,"config":{"deliver_subject":"%s.push"}}`, c.name, n.Inbox); err != nil {
				return nil, err
			}
			return collect(func() (natsMessage, error) { return n.next(c, "2") })
		}},
		{route{get, "STREAM.MSG.GET", "STREAM.MSG.GET"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.MSG.GET.%s", `{"seq":%d}`, targetOffset+1)
		}},
		{route{get, "DIRECT.GET", "DIRECT.GET"}, func(n *natsConn, c *cell) ([]string, error) {
			return direct(n.ask(c, "$JS.API.DIRECT.GET."+c.name, "", fmt.Sprintf(`{"seq":%d}`, targetOffset+1)))
		}},
		{route{newest, "STREAM.MSG.GET", "STREAM.MSG.GET"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.MSG.GET.%s", `{"last_by_subj":%q}`, c.subject)
		}},
		{route{newest, "DIRECT.GET", "DIRECT.GET"}, func(n *natsConn, c *cell) ([]string, error) {
			return direct(n.ask(c, "$JS.API.DIRECT.GET."+c.name+"."+c.subject, "", ""))
		}},
		{route{consume, "pull consumer", "CONSUMER.DURABLE.CREATE CONSUMER.MSG.NEXT"}, func(n *natsConn, c *cell) ([]string, error) {
			name := c.joins()
			if err := n.durable(c, name); err != nil {
				return nil, err
			}
			return collect(func() (natsMessage, error) {
				m, err := n.ask(c, "$JS.API.CONSUMER.MSG.NEXT."+c.name+"."+name, "", "1")
				if m.reply != "" {
					n.send("PUB " + m.reply + " 0\r\n\r\n")
				}
				return m, err
			})
		}},
		{route{createStream, "STREAM.CREATE", "STREAM.CREATE"}, func(n *natsConn, c *cell) ([]string, error) {
			return failure(decode(n.ask(c, "$JS.API.STREAM.CREATE."+c.other(), "", fmt.Sprintf(`{"name":%q}`, c.other()))))
		}},
		{route{updateStream, "STREAM.UPDATE", "STREAM.UPDATE"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.UPDATE.%s", `{"name":%q,"subjects":[%[1]q,%q],"max_msgs":1000000}`, c.name, c.filter())
		}},
		{route{deleteStream, "STREAM.DELETE", "STREAM.DELETE"}, func(n *natsConn, c *cell) ([]string, error) { return n.api(c, "STREAM.DELETE.%s", "") }},
		{route{purge, "STREAM.PURGE", "STREAM.PURGE"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.PURGE.%s", `{"seq":%d}`, c.end)
		}},
		{route{erase, "STREAM.PURGE", "STREAM.PURGE"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.PURGE.%s", `{"filter":%q}`, c.subject)
		}},
		{route{erase, "STREAM.MSG.DELETE", "STREAM.MSG.DELETE"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "STREAM.MSG.DELETE.%s", `{"seq":%d}`, targetOffset+1)
		}},
		{route{seekConsumer, "CONSUMER.RESET", "CONSUMER.RESET"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "CONSUMER.RESET.%s."+durableName, `{"seq":%d}`, c.end+1)
		}},
		{route{removeConsumer, "CONSUMER.DELETE", "CONSUMER.DELETE"}, func(n *natsConn, c *cell) ([]string, error) {
			return n.api(c, "CONSUMER.DELETE.%s."+durableName, "")
		}},
	},
}

// natsConn is a client of NATS for which the end of the connection is an answer.
type natsConn struct {
	*NatsClient
	early []natsMessage // of other subscriptions than the one for which next has waited
}

type natsMessage struct{ sid, reply, head, data string }

func dialNATS(u *user) *natsConn {
	var secure func(net.Conn) net.Conn
	if u.certs != "" {
		secure = func(c net.Conn) net.Conn { return tls.Client(c, u.tls("")) }
	}
	options := ""
	if u.token != "" {
		options = fmt.Sprintf(`,"auth_token":%q`, u.token)
	}
	c := ConnectNATS(u.t, u.node, options, secure)
	c.Expect("PONG")
	return &natsConn{NatsClient: c}
}

// send leaves errors to the next read.
func (n *natsConn) send(text string) { _, _ = io.WriteString(n, text) }

// next returns the next message of a subscription.
func (n *natsConn) next(c *cell, sid string) (natsMessage, error) {
	defer context.AfterFunc(c.ctx, func() { _ = n.Close() })()
	for {
		if i := slices.IndexFunc(n.early, func(m natsMessage) bool { return m.sid == sid }); i >= 0 {
			m := n.early[i]
			n.early = slices.Delete(n.early, i, i+1)
			return m, nil
		}
		line, err := n.In.ReadString('\n')
		f := strings.Fields(line)
		switch {
		case err != nil:
			return natsMessage{}, errors.Join(err, c.ctx.Err())
		case strings.HasPrefix(line, "-ERR 'Permissions Violation"):
			return natsMessage{}, fmt.Errorf("%s (%s)", line, idOf(wire.CodeDenied))
		case f[0] == "PING":
			n.send("PONG\r\n")
			continue
		case f[0] != "MSG" && f[0] != "HMSG":
			return natsMessage{}, errors.New(line)
		}
		m, head := natsMessage{sid: f[2]}, 0
		size, _ := strconv.Atoi(f[len(f)-1])
		if f = f[:len(f)-1]; f[0] == "HMSG" {
			head, _ = strconv.Atoi(f[len(f)-1])
			f = f[:len(f)-1]
		}
		if len(f) > 3 {
			m.reply = f[3]
		}
		b := make([]byte, size+2)
		if _, err := io.ReadFull(n.In, b); err != nil {
			return m, err
		}
		m.head, m.data = string(b[:head]), string(b[head:size])
		n.early = append(n.early, m)
	}
}

func (n *natsConn) ask(c *cell, subject, head, body string) (natsMessage, error) {
	if head == "" {
		n.send(fmt.Sprintf("PUB %s %s %d\r\n%s\r\n", subject, n.Inbox, len(body), body))
	} else {
		n.send(fmt.Sprintf("HPUB %s %s %d %d\r\n%s%s\r\n", subject, n.Inbox, len(head), len(head)+len(body), head, body))
	}
	return n.next(c, "1")
}

// api calls a function of JetStream. Its subject has %s for the stream of the cell.
func (n *natsConn) api(c *cell, subject, body string, args ...any) ([]string, error) {
	return decode(n.ask(c, "$JS.API."+fmt.Sprintf(subject, c.name), "", fmt.Sprintf(body, args...)))
}

func (n *natsConn) durable(c *cell, name string) error { return n.durableWith(c, name, c.filtered()) }

// filtered returns the setting for a consumer with the filter of the cell.
func (c *cell) filtered() string { return fmt.Sprintf(`"filter_subject":%q`, c.filter()) }

func (n *natsConn) durableWith(c *cell, name, settings string) error {
	_, err := n.api(c, "CONSUMER.DURABLE.CREATE.%s."+name, `{"stream_name":%q,"config":{"durable_name":%q,"ack_policy":"explicit",%s}}`, c.name, name, settings)
	return err
}

// status returns an error if the message has a status.
func (m natsMessage) status() error {
	switch line, _, _ := strings.Cut(m.head, "\r\n"); {
	case line == "NATS/1.0 503", strings.HasPrefix(line, "NATS/1.0 409 Leadership Change"):
		return fmt.Errorf("%s (%s)", line, idOf(wire.CodeNotLeader))
	case len(line) > len("NATS/1.0"):
		return errors.New(line)
	}
	return nil
}

// decode reads an answer with JSON, and returns the record that it has, if any.
func decode(m natsMessage, err error) ([]string, error) {
	var answer struct {
		NatsError
		Message struct{ Data []byte }
	}
	if err = errors.Join(err, m.status()); err == nil {
		err = json.Unmarshal([]byte(m.data), &answer)
	}
	const noMessage, noLeader = 10037, 10008
	switch e := answer.Error; e.Number {
	case 0, noMessage:
	case noLeader:
		err = fmt.Errorf("%s (%s)", e.Description, idOf(wire.CodeNotLeader))
	default:
		err = fmt.Errorf("%d %s (status %d)", e.Number, e.Description, e.Code)
	}
	return values(answer.Message.Data), err
}

// direct reads an answer that is the record itself.
func direct(m natsMessage, err error) ([]string, error) {
	if strings.HasPrefix(m.head, "NATS/1.0 404") {
		return nil, nil
	}
	return values([]byte(m.data)), errors.Join(err, m.status())
}

// collect reads what a consumer delivers, up to the last record or up to a message that tells of missing records.
func collect(next func() (natsMessage, error)) (got []string, err error) {
	for !ended(got) {
		m, err := next()
		if err = errors.Join(err, m.status()); err != nil {
			return got, err
		}
		if strings.Contains(m.head, "\r\nTidewire-Missed: ") {
			return got, fmt.Errorf("%q (%s)", m.head, idOf(wire.CodeDataLoss))
		}
		got = append(got, values([]byte(m.data))...)
	}
	return got, nil
}
