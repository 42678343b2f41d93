package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

const ackPrefix = jsapi.AckPrefix

// ack serves what a client says of a record.
func (c *conn) ack(o *protocol.Operation) error {
	a, err := jsapi.ParseAck(o.Subject, o.Data)
	if err != nil {
		return err
	}
	subject := string(o.Subject)
	reply := string(o.Reply)
	size := len(o.Subject) + len(o.Data) + len(o.Reply)
	told := c.options.NoResponders
	c.server.withConsumer(a.Stream, a.Consumer, c.transit, size, func(k *consumer, err error) {
		if err == nil {
			if err = c.mayLookAt(k); err != nil {
				c.violates("Publish", subject, err)
			}
		}
		if (err != nil || !c.passAck(k, a, reply, size)) && told && reply != "" {
			c.server.router.deliver(&message{subject: []byte(reply), head: protocol.Status("503", "Nats-Subject: "+subject), only: c})
		}
	})
	return nil
}

// passAck gives an ack of this size to its consumer. It returns false if the consumer has ended.
func (c *conn) passAck(k *consumer, a *jsapi.Ack, reply string, size int) bool {
	answer := func() {
		if reply != "" && a.Verb == "-NAK" { // the answer can leave before this round ends, and operators must see the failure by then
			k.noteUse()
		}
		if reply != "" && a.Verb != "+NXT" && !k.whenKept(int64(workBytes+len(reply)), func() { c.send(reply, nil, nil) }) {
			c.send(reply, protocol.Status("503"), nil)
		}
	}
	if !c.tell(k, size, func() { k.takeAck(a, answer) }) {
		return false
	}
	if a.Verb == "+NXT" {
		c.pull(a.Stream, a.Consumer, []byte(a.Rest), reply)
	}
	return true
}

// takeAck does what an ack says, and then calls answer.
func (k *consumer) takeAck(a *jsapi.Ack, answer func()) {
	if held := k.stream.held; held.Rules().Consumed() && k.ledger.GaveUp(a.Offset) && held.Cover(a.Offset) != nil {
		return // the ack removes an old record, so the client has to repeat it
	}
	now := time.Now()
	k.used = now
	switch {
	case a.Verb == "-NAK":
		k.ledger.Refuse(a, now)
	case a.Verb == "+WPI":
		k.ledger.Extend(a, now)
	case a.Verb == "+TERM" && k.ledger.Leaving(a.Offset): // its advisory is on the way
	case a.Verb == "+TERM" && k.ledger.Terminate(a, now):
		k.giveUp(a.Terminated(), diagnose.Terminated, wire.DetailTerminated, func() { k.ledger.Acknowledge(a, now); answer() })
		return
	default:
		if took, pending := k.ledger.Acknowledge(a, now); pending && k.config.Samples() {
			k.stream.server.tellSubscribers(a.Sample(took))
		}
	}
	answer()
}
