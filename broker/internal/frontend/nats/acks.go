package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

const ackPrefix = jsapi.AckPrefix

// ack serves a message to an ack subject: +ACK, -NAK, +WPI (in progress), +TERM or +NXT.
func (c *conn) ack(o *protocol.Operation) error {
	a, err := jsapi.ParseAck(o.Subject, o.Data)
	if err != nil {
		return err
	}
	subject := string(o.Subject)
	reply := string(o.Reply)
	size := len(o.Subject) + len(o.Data) + len(o.Reply)
	wantsNoResponders := c.options.NoResponders
	c.server.withConsumer(a.Stream, a.Consumer, c.transit, size, func(k *consumer, err error) {
		if err == nil {
			if err = c.mayLookAt(k); err != nil {
				c.reportViolation("Publish", subject, err)
			}
		}
		failed := err != nil || !c.passAck(k, a, reply, size)
		if failed && wantsNoResponders && reply != "" {
			status := protocol.Status("503", "Nats-Subject: "+subject)
			c.server.router.deliver(&message{subject: []byte(reply), head: status, only: c})
		}
	})
	return nil
}

// passAck gives an ack of this size to its consumer. It returns false if the consumer has ended.
func (c *conn) passAck(k *consumer, a *jsapi.Ack, reply string, size int) bool {
	answer := func() {
		// The answer can be sent before the consumer's round ends, and operators must see the failure by then.
		if reply != "" && a.Verb == "-NAK" {
			k.noteUse()
		}
		if reply == "" || a.Verb == "+NXT" {
			return
		}
		confirm := func() { c.send(reply, nil, nil) }
		if !k.whenStored(int64(workBytes+len(reply)), confirm) {
			c.send(reply, protocol.Status("503"), nil)
		}
	}
	if !c.postTo(k, size, func() { k.applyAck(a, answer) }) {
		return false
	}
	if a.Verb == "+NXT" {
		c.pull(a.Stream, a.Consumer, []byte(a.Rest), reply)
	}
	return true
}

// applyAck applies an ack to the consumer's ledger, and then calls answer.
func (k *consumer) applyAck(a *jsapi.Ack, answer func()) {
	held := k.stream.rules
	if held.Rules().Consumed() && k.ledger.GaveUp(a.Offset) && held.Cover(a.Offset) != nil {
		// The ack would remove an old record, which could not be indexed. Without an answer, the client repeats the ack.
		return
	}
	now := time.Now()
	k.lastUsed = now
	switch {
	case a.Verb == "-NAK":
		k.ledger.Nak(a, now)
	case a.Verb == "+WPI":
		k.ledger.Extend(a, now)
	case a.Verb == "+TERM" && k.ledger.Leaving(a.Offset): // its advisory is on the way
	case a.Verb == "+TERM" && k.ledger.Terminate(a, now):
		k.giveUp(a.Terminated(), diagnose.Terminated, wire.DetailTerminated, func() {
			k.ledger.Acknowledge(a, now)
			answer()
		})
		return
	default:
		if took, pending := k.ledger.Acknowledge(a, now); pending && k.config.Samples() {
			k.stream.server.deliverEvent(a.Sample(took))
		}
	}
	answer()
}
