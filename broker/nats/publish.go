package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// capturing remembers which streams store the subjects to which a client publishes.
type capturing struct {
	catalog *cluster.State
	known   map[string]*target // nil: no stream stores the subject
}

// target is a stream to which a client publishes.
type target struct {
	stream *cluster.Stream
	config *streamConfig
	refuse error  // why nobody can publish to it from here; nil: it is served
	ack    []byte // the beginning of each answer
}

// mostCaptured is how many subjects a connection remembers.
const mostCaptured = 1024

// target returns the stream that stores a subject, or nil.
func (c *conn) target(subject []byte) *target {
	if !stored(subject) {
		return nil
	}
	if now := c.server.node.Catalog(); c.capturing.catalog != now || len(c.capturing.known) >= mostCaptured {
		c.capturing = capturing{now, make(map[string]*target)}
	}
	t, known := c.capturing.known[string(subject)]
	if known {
		return t
	}
	if st := c.capturing.catalog.StreamOf(string(subject)); st != nil {
		t = &target{stream: st, config: configOf(st), refuse: served(st), ack: fmt.Appendf(nil, `{"stream":%q,"seq":`, st.Name)}
	}
	c.capturing.known[string(subject)] = t
	return t
}

// Headers with which a message can ask for something.
const (
	idHeader              = "Nats-Msg-Id"
	expectedStream        = "Nats-Expected-Stream"
	expectedLast          = "Nats-Expected-Last-Sequence"
	expectedLastID        = "Nats-Expected-Last-Msg-Id"
	expectedSubjectLast   = "Nats-Expected-Last-Subject-Sequence"
	expectedSubjectOfLast = "Nats-Expected-Last-Subject-Sequence-Subject"
)

// refusedHeaders ask for what Tidewire does not have. A message with one of them is not stored, as its publisher counts on it.
var refusedHeaders = map[string]*apiError{
	"Nats-TTL":            {400, 10166, "per-message TTL is disabled: Tidewire has none for NATS clients"},
	"Nats-Incr":           {400, 10168, "message counters is disabled: Tidewire has none"},
	"Nats-Schedule":       {400, 10188, "message schedules is disabled: Tidewire has none"},
	"Nats-Batch-Id":       {400, 10174, "atomic publish is disabled: Tidewire has none"},
	expectedSubjectOfLast: {400, 10193, "Tidewire compares the last sequence only of the subject to which a message is published"},
}

// store publishes a message to a stream, and answers when it is on disk on a majority of the replicas. It keeps the order of the client's messages.
func (c *conn) store(t *target, o *operation) {
	reply := string(o.reply)
	refuse := func(err error) { c.pubError(t, reply, err) }
	if t.refuse != nil {
		refuse(t.refuse)
		return
	}
	if t.looksBack(o.head) && c.elsewhere(t.stream.Name, o) {
		return
	}
	if most := t.config.MaxSize; most >= 0 && int64(len(o.head)+len(o.data)) > most {
		refuse(&apiError{400, 10054, "message size exceeds maximum allowed"})
		return
	}
	m := client.Message{Subject: string(o.subject), Value: o.data}
	var condition *client.Condition
	if len(o.head) > 0 {
		m.Headers = parseHead(o.head)
		var err error
		if condition, err = c.wishes(t, &m); err != nil {
			refuse(err)
			return
		}
	}
	done, err := c.admit(t)
	if err != nil {
		refuse(err)
		return
	}
	c.naming.Lock()
	publisher, err := c.publisher()
	c.naming.Unlock()
	if err != nil {
		done()
		refuse(err)
		return
	}
	short := m.ID != "" && t.config.Duplicates < longestWindow
	if short {
		m.Value = bytes.Clone(m.Value) // it may be published again, later
		for i := range m.Headers {
			m.Headers[i].Value = bytes.Clone(m.Headers[i].Value)
		}
	}
	var answered func(ack client.Ack, err error)
	answered = func(ack client.Ack, err error) {
		if short && err == nil && ack.Duplicate && c.server.forgotten(t, ack.Offset) {
			m.ID += "@" + strconv.FormatUint(ack.Offset, 10)
			if publisher.PublishAsync(c.server.ctx, m, answered) == nil {
				return
			}
		}
		done()
		switch {
		case err != nil:
			refuse(conditionError(err, condition != nil))
		case reply != "":
			b := append(make([]byte, 0, len(t.ack)+40), t.ack...)
			b = strconv.AppendUint(b, sequence(ack.Offset), 10)
			if ack.Duplicate {
				b = append(b, `,"duplicate":true`...)
			}
			c.send(reply, nil, append(b, '}'))
		}
	}
	if condition != nil {
		err = publisher.PublishIf(c.server.ctx, m, *condition, answered)
	} else {
		err = publisher.PublishAsync(c.server.ctx, m, answered)
	}
	if err != nil {
		answered(client.Ack{}, err)
	}
}

// forgotten reports whether the record at an offset is too old for its id to count. Some streams have a shorter time for that than the node.
func (s *Server) forgotten(t *target, offset uint64) (old bool) {
	if opened, err := s.openStream(t.stream); err == nil {
		_, _ = opened.log.At(offset, func(r *Record) { old = s.now().Sub(timeOf(r.Stored)) > t.config.Duplicates })
	}
	return old
}

// looksBack reports whether the message is only stored after a look at the records before it. Only the leader has all of them.
func (t *target) looksBack(head []byte) bool {
	return t.config.Discard == "new" && (t.config.MaxMsgs >= 0 || t.config.MaxBytes >= 0) ||
		len(head) > 0 && (bytes.Contains(head, []byte(expectedLastID)) || t.stream.KeepLatest == 0 && bytes.Contains(head, []byte(expectedSubjectLast)))
}

// pubError tells the client that a message is not stored. If the client waits for no answer, it may only learn of a lack of rights.
func (c *conn) pubError(t *target, reply string, err error) {
	e := c.server.apiErrorOf(err, 10077)
	if reply == "" {
		c.violates("Publish", t.stream.Name, e)
		return
	}
	b, _ := json.Marshal(struct {
		Error  *apiError `json:"error"`
		Stream string    `json:"stream"`
		Seq    uint64    `json:"seq"`
	}{e, t.stream.Name, 0})
	c.send(reply, nil, b)
}

// wishes reads the headers that ask for something. It returns the condition under which the message is stored; nil: none.
func (c *conn) wishes(t *target, m *client.Message) (*client.Condition, error) {
	condition := func(c client.Condition) (*client.Condition, error) { return &c, nil }
	for i := range m.Headers {
		if len(m.Headers[i].Name) < 5 || !strings.EqualFold(m.Headers[i].Name[:5], "Nats-") {
			continue
		}
		name, value := m.Headers[i].Name, string(m.Headers[i].Value)
		if refusal := refusedHeaders[name]; refusal != nil {
			return nil, refusal
		}
		switch name {
		case idHeader:
			m.ID = value
		case expectedStream:
			if value != t.stream.Name {
				return nil, refuse(400, 10060, "expected stream does not match")
			}
		case rollupHeader:
			if !t.config.AllowRollup || t.config.DenyPurge {
				return nil, refuse(500, 10111, "rollup not permitted")
			}
			if value != "sub" || t.stream.KeepLatest == 0 {
				return nil, refuse(500, 10111, "Tidewire replaces only the older messages of one subject (sub), in streams with max_msgs_per_subject")
			}
		}
	}
	if value, ok := headerOf(m.Headers, expectedLast); ok {
		last, err := strconv.ParseUint(value, 10, 64)
		if err != nil {
			return nil, refuse(400, 10003, "%s is %q, and not a number", expectedLast, value)
		}
		return condition(client.AtOffset(last))
	}
	if value, ok := headerOf(m.Headers, expectedSubjectLast); ok {
		last, err := strconv.ParseUint(value, 10, 64)
		if err != nil {
			return nil, refuse(400, 10003, "%s is %q, and not a number", expectedSubjectLast, value)
		}
		return c.afterSubject(t, m.Subject, last)
	}
	if value, ok := headerOf(m.Headers, expectedLastID); ok {
		return c.afterID(t, value)
	}
	return nil, nil
}

// afterSubject returns the condition that the last message of the subject has a sequence; 0: there is none.
func (c *conn) afterSubject(t *target, subject string, last uint64) (*client.Condition, error) {
	if t.stream.KeepLatest > 0 {
		condition := client.NoneYet()
		if last > 0 {
			condition = client.NewestAt(last - 1)
		}
		return &condition, nil
	}
	s, err := c.server.openStream(t.stream)
	if err != nil {
		return nil, err
	}
	var has, end uint64
	err = s.look(func(x *index) {
		end = x.next
		if id := x.byName[subject]; id != 0 {
			has = sequence(x.names[id].last)
		}
	})
	if err != nil {
		return nil, err
	}
	if has != last {
		return nil, refuse(400, 10071, "wrong last sequence: %d", has)
	}
	condition := client.AtOffset(end) // if another message comes before this one, it might have the same subject
	return &condition, nil
}

// afterID returns the condition that the last message has this id.
func (c *conn) afterID(t *target, id string) (*client.Condition, error) {
	s, err := c.server.openStream(t.stream)
	if err != nil {
		return nil, err
	}
	has, end := "", uint64(0)
	if _, end, _ = s.log.Bounds(); end > 0 {
		_, err = s.log.At(end-1, func(r *Record) {
			for h := range r.Headers {
				if string(h.Name) == idHeader {
					has = string(h.Value)
				}
			}
		})
	}
	if err != nil {
		return nil, err
	}
	if has != id {
		return nil, refuse(400, 10070, "wrong last msg ID: %s", has)
	}
	condition := client.AtOffset(end)
	return &condition, nil
}

// conditionError returns how clients learn that a condition did not hold.
func conditionError(err error, conditional bool) error {
	if e, ok := errors.AsType[*client.Error](err); ok && conditional && (e.Code == wire.CodeWrongOffset || e.Code == wire.CodeKeyChanged) {
		return refuse(400, 10071, "wrong last sequence: %d", e.Value)
	}
	return err
}

// room counts the messages on their way to a stream that refuses new ones when it is full.
type room struct {
	mu       sync.Mutex
	inFlight map[uint64]int64 // by the id of the stream
}

// admit refuses a message for a stream that is full and keeps what it has. done must be called when the message is answered.
func (c *conn) admit(t *target) (done func(), err error) {
	most := t.config.MaxMsgs
	c.waiting.Add(1)
	if t.config.Discard != "new" || most < 0 && t.config.MaxBytes < 0 {
		return func() { c.waiting.Add(-1) }, nil
	}
	s, err := c.server.openStream(t.stream)
	if err != nil {
		c.waiting.Add(-1)
		return nil, err
	}
	r := &c.server.room
	r.mu.Lock()
	defer r.mu.Unlock()
	state, err := s.state("")
	switch {
	case err != nil:
	case most >= 0 && int64(state.Messages)+r.inFlight[t.stream.ID] >= most:
		err = refuse(503, 10077, "maximum messages exceeded")
	case t.config.MaxBytes >= 0 && int64(state.Bytes) >= t.config.MaxBytes:
		err = refuse(503, 10077, "maximum bytes exceeded")
	}
	if err != nil {
		c.waiting.Add(-1)
		return nil, err
	}
	if r.inFlight == nil {
		r.inFlight = make(map[uint64]int64)
	}
	r.inFlight[t.stream.ID]++
	return func() {
		c.waiting.Add(-1)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.inFlight[t.stream.ID]--; r.inFlight[t.stream.ID] == 0 {
			delete(r.inFlight, t.stream.ID)
		}
	}, nil
}

// publisher returns the native client that publishes for this connection. The caller holds naming.
func (c *conn) publisher() (*client.Client, error) {
	if c.publishes == nil {
		ctx, cancel := context.WithTimeout(c.server.ctx, requestTime)
		defer cancel()
		p, release, err := c.server.publishers.acquire(ctx, c)
		if err != nil {
			return nil, err
		}
		c.publishes, c.release = p, release
	}
	return c.publishes, nil
}
