package nats

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// maxTraced is how many subscribers a trace lists.
const maxTraced = 100

var errTraceDest = errors.New("a trace cannot go to JetStream: name another subject in " + protocol.TraceDest)

// trace serves a message with the header Nats-Trace-Dest: it publishes a report of where the message would go to the
// subject dest. The permissions and quotas of the client apply to the report.
func (c *conn) trace(o *protocol.Operation, dest string) {
	report := &protocol.Operation{Verb: protocol.VerbPub, Subject: []byte(dest)}
	err := errTraceDest
	if !protocol.ForJetStream(report.Subject) {
		err = c.mayPublish(report.Subject)
	}
	if err != nil {
		c.reportViolation("Publish", dest, err)
		return
	}
	s := c.server
	now := time.Now().UTC()
	trace := protocol.Trace{
		Events: c.stepsOf(o),
		Server: protocol.TraceServer{Name: s.name, ID: s.name, Cluster: s.self.cluster, Version: jsapi.Version, Time: now},
	}
	trace.Request.Size = len(o.Head) + len(o.Data)
	for i := range trace.Events {
		trace.Events[i].Time = now
	}
	report.Data, _ = json.Marshal(trace) // it has only texts, numbers and the current time
	if len(report.Data) > protocol.MaxPayload {
		c.reportViolation("Publish", dest, errors.New("the trace is larger than a message may be"))
	} else if t := c.target(report.Subject); t != nil {
		c.store(t, report)
	} else if c.charge(quota.Pass, report) == nil {
		s.router.deliver(&message{subject: report.Subject, data: report.Data}) // also without echo
	}
}

// stepsOf returns the steps of a message through this node: "in" from the client, "js" into a stream, and "eg" (egress)
// to each subscriber. It does not check the conditions that need the log.
func (c *conn) stepsOf(o *protocol.Operation) []protocol.TraceEvent {
	subject := string(o.Subject)
	steps := []protocol.TraceEvent{{Type: "in", Conn: c.id, Name: c.options.Name, Published: subject}}
	if err := c.mayPublish(o.Subject); err != nil {
		steps[0].Error = err.Error()
		return steps
	}
	m := message{subject: o.Subject}
	if t := c.target(o.Subject); t != nil {
		step := protocol.TraceEvent{Type: "js", Stream: t.config.Name, Stored: subject}
		p := &publication{Subject: subject, conn: c, target: t}
		if _, err := p.read(o); err != nil {
			step.Error = err.Error()
		}
		steps = append(steps, step)
	} else if !c.options.Echo {
		m.except = c
	}
	groups := make(map[string]bool)
	found := c.server.router.find(&m, nil)
	for _, s := range found[:min(len(found), maxTraced)] {
		if groups[s.queue] { // only one member gets the message
			continue
		}
		groups[s.queue] = s.queue != ""
		step := protocol.TraceEvent{Type: "eg", Conn: s.conn.id}
		if s.conn.route != nil {
			const kindRoute = 1
			step.Kind = kindRoute
		}
		if c.unrestricted { // with ACLs, a publisher does not learn what others read
			step.Filter = s.filter
			step.Queue = s.queue
		}
		steps = append(steps, step)
	}
	return steps
}
