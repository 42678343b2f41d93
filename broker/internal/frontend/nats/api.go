package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// apiPrefix begins the subjects of requests to JetStream. The answer is a message on the reply subject.
const apiPrefix = "$JS.API."

// nextPrefix begins the subjects of requests for records.
const nextPrefix = apiPrefix + "CONSUMER.MSG.NEXT."

// call is one request to the JetStream API. Most are answered with JSON. If function.answer is empty, the client expects
// records instead, and would take JSON for one. Such a call reports errors with a status header.
type call struct {
	*conn
	function    *function
	args        []string
	body        []byte
	reply       string
	afterAnswer func() // is called after the answer; nil: nothing is
}

// jetstream serves what clients send to JetStream: requests, acks, and answers to flow control. Subscribers see them too.
func (c *conn) jetstream(o *protocol.Operation) {
	switch {
	case bytes.HasPrefix(o.Subject, []byte(apiPrefix)):
		c.showToSubscribers(o)
		c.api(o)
	case bytes.HasPrefix(o.Subject, []byte(ackPrefix)):
		c.showToSubscribers(o)
		c.serveAtLeader(o, c.ack)
	case bytes.HasPrefix(o.Subject, []byte(flowPrefix)):
		c.showToSubscribers(o)
		c.serveAtLeader(o, c.flow)
	default:
		c.noResponders(o)
	}
}

// showToSubscribers gives a message for JetStream to plain subscribers on the client's own node. With ACLs it removes the
// reply subject, because anyone who knows the name of an inbox can use it.
func (c *conn) showToSubscribers(o *protocol.Operation) {
	switch {
	case c.isLink:
	case c.unrestricted && c.mayUseReply(o.Reply) == nil:
		c.deliverToSubscribers(o, o.Reply)
	default:
		c.deliverToSubscribers(o, nil)
	}
}

// streamOf returns the stream that a message to JetStream names; empty if it names none.
func streamOf(subject []byte) string {
	name, isRequest := bytes.CutPrefix(subject, []byte(apiPrefix))
	if !isRequest {
		return protocol.StreamOf(subject, 2) // $JS.ACK.stream... or $JS.FC.stream...
	}
	if _, args := functionOf(string(name)); len(args) > 0 {
		return args[0]
	}
	return ""
}

// serveAtLeader calls serve for an ack or an answer to flow control, or passes it on to the leader of its stream.
func (c *conn) serveAtLeader(o *protocol.Operation, serve func(*protocol.Operation) error) {
	forwarded, err := c.forwardToLeader(protocol.StreamOf(o.Subject, 2), o)
	if !forwarded && err == nil {
		err = serve(o)
	}
	if err != nil {
		c.noResponders(o)
	}
}

// api serves a request to JetStream. Clients wait for seconds if there is no answer, so each request gets one.
func (c *conn) api(o *protocol.Operation) {
	name := string(o.Subject[len(apiPrefix):])
	f, args := functionOf(name)
	q := &call{conn: c, function: f, reply: string(o.Reply)}
	switch tooNew := jsapi.CheckLevel(o.Head); {
	case f == nil || f.refusal != "":
		why := "NATS " + jsapi.Version + " has no such request"
		if f != nil {
			why = f.refusal
		}
		q.function = &function{answer: "error"}
		q.refuse(o, jsapi.Refuse(400, 10003, "Tidewire does not support the JetStream feature %s: %s", name, why))
		return
	case tooNew != nil:
		q.refuse(o, tooNew)
		return
	case len(args) < f.args || (f.args == 0 && len(args) > 0):
		q.respond(nil, jsapi.Refuse(400, 10003, "%s needs %d names, and has %d", f.name, f.args, len(args)))
		return
	case f.args > 0 && len(args) > f.args: // the last argument takes the rest of the subject, such as a filter
		args = append(args[:f.args-1:f.args-1], strings.Join(args[f.args-1:], "."))
	}
	if f.args > 0 && !f.anywhere {
		stream, _, _ := strings.Cut(args[0], ".")
		switch forwarded, err := c.forwardToLeader(stream, o); {
		case forwarded:
			return
		case err != nil && bytes.HasPrefix(o.Subject, []byte(nextPrefix)):
			q.runInBackground(0, q.askAgain)
			return
		case err != nil && f.answer == "": // the client would take JSON for a record
			c.noResponders(o)
			return
		case err != nil:
			q.respond(nil, err)
			return
		}
	}
	q.args = args
	if f.quick {
		q.body = o.Data
		q.run()
		return
	}
	q.body = bytes.Clone(o.Data)
	q.runInBackground(len(q.body), q.run)
}

// refuse tells the client that the node lacks what a request needs, also if it waits for no answer.
func (q *call) refuse(o *protocol.Operation, e *jsapi.Error) {
	switch {
	case q.reply == "":
		q.reportViolation("Publish", string(o.Subject), e)
	case q.function.answer == "": // the client would take JSON for a record
		q.countRefusalOf(q.function.name, q.about(), e)
		q.send(q.reply, protocol.Status(fmt.Sprint(e.Code, " ", e.Description)), nil)
	default:
		q.respond(nil, e)
	}
}

func (q *call) run() {
	result, err := q.function.serve(q)
	if q.function.answer != "" || err != nil {
		q.respond(result, err)
	}
	if q.afterAnswer != nil {
		q.afterAnswer()
	}
}

// respond sends the answer to the client.
func (q *call) respond(result any, err error) {
	if err != nil {
		e := q.server.apiErrorOf(err, q.function.number)
		if q.skipsAnswer(e) {
			return
		}
		q.countRefusalOf(strings.Join(append([]string{q.function.name}, q.args...), " "), q.about(), err)
		result = jsapi.Failure{Error: e}
		q.log.Debug("a request to JetStream was refused", zap.String("function", q.function.name),
			zap.Strings("for", q.args), zap.Error(err))
	}
	b, err := jsapi.Answer(q.function.answer, result)
	if err != nil {
		q.log.Error("an answer cannot be encoded", zap.String("function", q.function.name), zap.Error(err))
		return
	}
	q.send(q.reply, nil, b)
}

// decode reads the request's JSON. An empty request is an empty object.
func (q *call) decode(into any) error {
	if len(bytes.TrimSpace(q.body)) == 0 {
		return nil
	}
	if err := json.Unmarshal(q.body, into); err != nil {
		return jsapi.Refuse(400, 10025, "invalid JSON: %v", err)
	}
	return nil
}

// accountInfo serves INFO. nats.js and the key-value clients ask it first.
func (q *call) accountInfo() (any, error) {
	ctx, cancel := context.WithTimeout(q.server.ctx, time.Second) // a stream without a leader must not hold up the answer
	defer cancel()
	streams := q.listableStreams("")
	consumers := 0
	bytes := int64(0)
	for _, st := range streams {
		consumers += q.server.countConsumers(ctx, st)
		if log, err := q.server.logOf(st.ID, 0); err == nil { // otherwise other nodes have the stream
			_, _, size := log.Bounds()
			bytes += size
		}
	}
	return jsapi.AccountOf(len(streams), consumers, uint64(bytes)), nil
}

// maxCalls is how many requests of one client run at a time. The next one waits, and so does what the
// client sends after it.
const maxCalls = 64

// runInBackground runs f in another goroutine, or refuses the request if there is no memory for it. bytes is the size
// of the JSON that f decodes.
func (q *call) runInBackground(bytes int, f func()) {
	size := int64(callBytes + jsonFactor*bytes)
	if err := q.transit.Take(size); err != nil {
		if q.function.answer == "" { // the client would take JSON for a record
			q.send(q.reply, protocol.Status("500 "+err.Error()), nil)
		} else {
			q.respond(nil, err)
		}
		return
	}
	q.calls <- struct{}{}
	q.server.goroutines.Go(func() {
		defer func() {
			q.transit.Add(-size)
			<-q.calls
		}()
		f()
	})
}

// requestTimeout bounds how long a request waits for the cluster.
const requestTimeout = 15 * time.Second

// skipsAnswer reports whether the node leaves out the answer with this error, because it is stopping.
// The end of the connection tells the client to try another node.
func (c *conn) skipsAnswer(e *jsapi.Error) bool {
	return e.Code == 503 && !c.isLink && c.server.ctx.Err() != nil
}

// apiErrorOf converts an error to a JetStream error. number is the err_code for errors that have none of their own.
func (s *Server) apiErrorOf(err error, number int) *jsapi.Error {
	return jsapi.ErrorOf(err, number, s.WireError)
}
