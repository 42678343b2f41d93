package nats

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ackPrefix begins the reply subjects of records. The rest is the stream, the consumer, how often and where the record was delivered, its time in
// nanoseconds, and how many are left:
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERED.SEQUENCE.NUMBER.TIME.PENDING
const ackPrefix = "$JS.ACK."

// ack serves what a client says of a record: nothing or +ACK, -NAK, +WPI (it still works), +TERM, or +NXT (it wants the next one).
func (c *conn) ack(o *operation) {
	f := strings.Split(string(o.subject[len(ackPrefix):]), ".")
	reply := string(o.reply)
	if len(f) < 7 {
		return
	}
	seq, err := strconv.ParseUint(f[3], 10, 64)
	if err != nil || seq == 0 {
		return
	}
	k, err := c.server.consumer(f[0], f[1])
	if err != nil {
		return
	}
	word, argument, _ := bytes.Cut(bytes.TrimSpace(o.data), []byte(" "))
	verb, argument := string(word), bytes.Clone(argument)
	offset := seq - 1
	k.do(func() {
		k.used = time.Now()
		switch verb {
		case "-NAK":
			k.refuse(offset, argument)
		case "+WPI":
			if d := k.pending[offset]; d != nil && !d.queued {
				k.extend(d, k.used.Add(k.config.wait(d.count)))
			}
		default: // +ACK, +TERM, +NXT, and nothing, as nats.py says it
			k.acknowledge(offset)
		}
		if reply != "" && verb != "+NXT" {
			k.progress.whenKept(func() { c.send(reply, nil, nil) })
		}
	})
	if verb == "+NXT" {
		c.pull(f[0], f[1], argument, reply)
	}
}

// acknowledge notes that a record is done; if the consumer says so, with all before it.
func (k *consumer) acknowledge(offset uint64) {
	if k.config.Ack != "all" {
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
		k.finish(o)
	}
}

// refuse has a record be delivered again, at once or after a delay.
func (k *consumer) refuse(offset uint64, argument []byte) {
	d := k.pending[offset]
	if d == nil || d.queued {
		return
	}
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
	} else if len(k.config.Backoff) > 0 {
		delay = k.config.wait(d.count)
	}
	if delay <= 0 {
		k.redeliver(offset)
		return
	}
	k.extend(d, time.Now().Add(delay))
}
