package nats

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
)

const ackPrefix = jsapi.AckPrefix

// ack serves what a client says of a record.
func (c *conn) ack(o *protocol.Operation) error {
	a, err := jsapi.ParseAck(o.Subject, o.Data)
	if err != nil {
		return err
	}
	k, err := c.server.consumer(a.Stream, a.Consumer)
	if err != nil {
		return err
	}
	if err := c.mayLookAt(k); err != nil {
		c.violates("Publish", string(o.Subject), err)
		return err
	}
	reply := string(o.Reply)
	answer := func() {
		if reply != "" && a.Verb == "-NAK" { // the answer can leave before this round ends, and operators must see the failure by then
			k.noteUse()
		}
		if reply != "" && a.Verb != "+NXT" && !k.whenKept(int64(workBytes+len(reply)), func() { c.send(reply, nil, nil) }) {
			c.send(reply, protocol.Status("503"), nil)
		}
	}
	if !c.tell(k, len(o.Data)+len(reply), func() { k.takeAck(a, answer) }) {
		return k.errEnded()
	}
	if a.Verb == "+NXT" {
		c.pull(a.Stream, a.Consumer, []byte(a.Rest), reply)
	}
	return nil
}

// takeAck does what an ack says, and then calls answer.
func (k *consumer) takeAck(a *jsapi.Ack, answer func()) {
	now := time.Now()
	k.used = now
	switch {
	case a.Verb == "-NAK":
		k.ledger.Refuse(a, now)
	case a.Verb == "+WPI":
		k.ledger.Extend(a, now)
	case a.Verb == "+TERM" && k.ledger.Leaving(a.Offset): // its advisory is on the way
	case a.Verb == "+TERM" && k.ledger.Terminate(a, now):
		k.announce(a.Terminated(), func() { k.ledger.Acknowledge(a, now); answer() })
		return
	default:
		if took, pending := k.ledger.Acknowledge(a, now); pending && k.config.Samples() {
			k.stream.server.tellSubscribers(a.Sample(took))
		}
	}
	answer()
}
