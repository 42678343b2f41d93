package nats

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// pingWaitTimeout is how long a PING waits until what the client has sent before has taken effect. Clients wait at
// least five seconds for a PONG.
const pingWaitTimeout = 3 * time.Second

// serveOperation serves one operation. An error ends the connection.
func (c *conn) serveOperation(o *protocol.Operation) error {
	isMessage := o.Verb == protocol.VerbPub || o.Verb == protocol.VerbPassed
	if isMessage && c.server.awaitRules() != nil {
		c.server.sendAllAway() // otherwise subscribers would miss messages without a sign
		return errEnded
	}
	if c.route != nil {
		c.serveFrame(o)
		return nil
	}
	if !c.connected.Load() && o.Verb != protocol.VerbConnect {
		if c.server.secure() {
			return errAuthorization
		}
		c.connected.Store(true) // an open node does not have to know who the client is
		c.enroll()
	}
	// This is checked for each operation, because a quota can delay the operations of one read for minutes.
	if issuers.Expired(&c.identity) != nil {
		c.recheck()
		return errEnded
	}
	switch o.Verb {
	case protocol.VerbConnect:
		if err := c.connect(o.Options); err != nil {
			return err
		}
	case protocol.VerbPing: // clients use it to wait until the server has served all before it
		c.flushLinks()
		c.awaitRoutes()
		c.awaitStored(pingWaitTimeout)
		if c.server.ctx.Err() == nil { // a node that is stopping may have dropped some of that
			c.pong()
		}
		return nil
	case protocol.VerbPong:
		c.pinged.Store(false)
		return nil
	case protocol.VerbSub:
		if !c.subscribe(o) {
			return nil
		}
	case protocol.VerbUnsub:
		c.unsub(string(o.SID), o.Max)
	case protocol.VerbPub:
		if c.options.Verbose {
			c.say("+OK\r\n")
		}
		c.counts.Sent(len(o.Head) + len(o.Data))
		c.publish(o)
		return nil
	}
	if c.options.Verbose {
		c.say("+OK\r\n")
	}
	return nil
}

// reportViolation tells the client that it may not use a subject.
func (c *conn) reportViolation(what, subject string, err error) {
	c.countRefusalOf(what, wire.About{Subject: subject}, err)
	c.sayViolation(what, subject, err)
}

func (c *conn) sayViolation(what, subject string, err error) {
	if c.route == nil {
		c.say(protocol.Violation(what+` to "`+subject+`"`, err.Error()))
	}
}

// publish serves PUB and HPUB.
func (c *conn) publish(o *protocol.Operation) {
	dest, dryRun := protocol.TraceOf(o.Head)
	if dest != "" && !c.isLink { // on a link, the client's own node has sent the trace
		c.trace(o, dest)
	}
	if dryRun {
		return
	}
	if protocol.ForJetStream(o.Subject) {
		c.usedStreams.Store(true)
		c.jetstream(o)
		return
	}
	c.client.Published(1, len(o.Subject)+len(o.Head)+len(o.Data))
	if err := c.mayPublish(o.Subject); err != nil {
		c.reportViolation("Publish", string(o.Subject), err)
		return
	}
	t := c.target(o.Subject)                        // nil: no stream stores the subject
	if t == nil && c.charge(quota.Pass, o) != nil { // the node stops, or the token has expired
		return
	}
	if t == nil || (t.deliversBeforeStoring(o) && !c.isLink) {
		if err := c.mayUseReply(o.Reply); err != nil {
			c.reportViolation("Publish", string(o.Subject), fmt.Errorf("its reply subject is no inbox: %w", err))
			return
		}
		delivered := c.deliverToSubscribers(o, o.Reply)
		if !delivered && t == nil {
			if len(o.Reply) > 0 && !protocol.Inbox(o.Subject) {
				c.countRefusal(diagnose.ReasonNoResponders,
					fmt.Sprintf("no stream captures %s, and nobody subscribes to it", o.Subject),
					wire.About{Subject: string(o.Subject)})
			}
			c.noResponders(o)
		}
	}
	if t != nil {
		c.usedStreams.Store(true)
		c.store(t, o)
	}
}

// deliverToSubscribers gives a message of the client to the subscribers. It returns whether anybody got it.
func (c *conn) deliverToSubscribers(o *protocol.Operation, reply []byte) bool {
	m := message{subject: o.Subject, reply: reply, head: o.Head, data: o.Data, hold: c.upload.Hold()}
	if !c.options.Echo {
		m.except = c
	}
	delivered := c.server.router.deliver(&m)
	c.mustPause = c.mustPause || m.senderShouldPause
	return delivered
}
