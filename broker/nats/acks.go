package nats

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
)

// ackPrefix begins the reply subjects of records. The rest is the stream, the consumer, how often and where the record was delivered, its time in
// nanoseconds, and how many are left:
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERED.SEQUENCE.NUMBER.TIME.PENDING
const ackPrefix = "$JS.ACK."

// ack serves what a client says of a record: nothing or +ACK, -NAK, +WPI (it still works), +TERM, or +NXT (it wants the next one).
func (c *conn) ack(o *protocol.Operation) error {
	f := strings.Split(string(o.Subject[len(ackPrefix):]), ".")
	reply := string(o.Reply)
	if len(f) < 7 {
		return jsapi.ErrNoConsumer
	}
	seq, err := strconv.ParseUint(f[3], 10, 64)
	if err != nil || seq == 0 {
		return jsapi.ErrNoConsumer
	}
	k, err := c.server.consumer(f[0], f[1])
	if err != nil {
		return err
	}
	if err := c.mayConsume(k.stream.log.Stream(), k.shown.Load()); err != nil {
		c.violates("Publish", string(o.Subject), err)
		return err
	}
	word, argument, _ := bytes.Cut(bytes.TrimSpace(o.Data), []byte(" "))
	verb, argument := string(word), bytes.Clone(argument)
	offset := seq - 1
	taken := c.tell(k, len(o.Data)+len(reply), func() {
		k.used = time.Now()
		switch verb {
		case "-NAK":
			k.refuse(offset, argument)
		case "+WPI":
			if d := k.pending[offset]; d != nil && !d.queued {
				k.extend(d, k.used.Add(k.config.Wait(d.count)))
			}
		case "+ACK", "+OK", "+TERM", "+NXT", "": // nats.py says nothing
			k.acknowledge(offset)
		}
		if reply != "" && verb != "+NXT" {
			size := int64(workBytes + len(reply))
			if len(k.progress.answers) > 0 && k.state.Take(size) != nil {
				c.send(reply, protocol.Status("503"), nil)
				return
			}
			k.progress.whenKept(size, func() { c.send(reply, nil, nil) })
		}
	})
	if !taken {
		return k.errEnded()
	}
	if verb == "+NXT" {
		c.pull(f[0], f[1], argument, reply)
	}
	return nil
}

// acknowledge notes that a record is done; if the consumer says so, with all before it.
func (k *consumer) acknowledge(offset uint64) {
	if offset < k.resumed {
		k.acknowledgeEarlier(offset)
	}
	if k.config.Ack != "all" {
		if k.pending[offset] != nil {
			k.progress.acknowledged(k, offset)
		}
		k.finish(offset)
		return
	}
	var all []uint64
	for o := range k.pending {
		if o <= offset {
			all = append(all, o)
		}
	}
	slices.Sort(all)
	for _, o := range all {
		k.progress.acknowledged(k, o)
		k.finish(o)
	}
}

// acknowledgeEarlier notes that a record is done that an earlier leader has delivered. This one would deliver it again.
func (k *consumer) acknowledgeEarlier(offset uint64) {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	x, c := k.stream.index, &k.cursor
	for c.Next <= offset {
		at, found := x.Find(c.Next, c.Want)
		if !found || at > offset {
			break
		}
		c.Only, c.Next = append(c.Only, at), at+1
	}
	k.last = max(k.last, min(c.Next, sequence(offset)))
	from, found := slices.BinarySearch(c.Only, offset)
	to := from
	if found {
		to++
	}
	if k.config.Ack == "all" {
		from = 0
	}
	for _, done := range c.Only[from:to] {
		k.progress.acknowledged(k, done)
		k.progress.done(done)
	}
	c.Only = slices.Delete(c.Only, from, to)
	c.Left -= uint64(to - from)
}

// refuse has a record be delivered again, at once or after a delay.
func (k *consumer) refuse(offset uint64, argument []byte) {
	d := k.pending[offset]
	if d == nil || d.queued {
		return
	}
	k.noteFailure(offset, "NAK")
	delay := time.Duration(0)
	if len(argument) > 0 {
		var r struct {
			Delay time.Duration `json:"delay"`
		}
		if json.Unmarshal(argument, &r) == nil {
			delay = r.Delay
		} else if given, err := time.ParseDuration(string(argument)); err == nil {
			delay = given
		}
	}
	if delay <= 0 {
		k.redeliver(offset)
		return
	}
	k.extend(d, time.Now().Add(delay))
}
