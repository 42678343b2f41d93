package jsapi

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// AckPrefix begins the reply subject of a delivered record. The other tokens are the stream, the consumer, the delivery
// count, the stream sequence, the consumer sequence, the record's time in nanoseconds, and the number of pending records:
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERED.SEQUENCE.NUMBER.TIME.PENDING
const AckPrefix = "$JS.ACK."

// Ack is a client's answer to a delivered record: the fields of the reply subject, and what the payload says.
type Ack struct {
	Stream, Consumer string
	Deliveries       int
	Offset           uint64
	Number           uint64 // the consumer sequence of the delivery

	Verb  string        // +ACK, -NAK, +WPI (the client still works), +TERM, or +NXT (it wants the next record)
	Delay time.Duration // of -NAK
	Rest  string        // the reason of +TERM, or the request of +NXT
}

// Subject returns the reply subject for a delivery. stored is the record's time, and left the number of pending records.
func (a *Ack) Subject(stored time.Time, left uint64) []byte {
	b := append(make([]byte, 0, 120), AckPrefix...)
	b = append(append(b, a.Stream...), '.')
	b = append(append(b, a.Consumer...), '.')
	for _, n := range []uint64{uint64(a.Deliveries), a.Offset + 1, a.Number, uint64(stored.UnixNano())} {
		b = append(strconv.AppendUint(b, n, 10), '.')
	}
	return strconv.AppendUint(b, left, 10)
}

// ParseAck reads a message whose subject begins with AckPrefix. A NAK with a delay that cannot be read
// has none, as with nats-server.
func ParseAck(subject, data []byte) (*Ack, error) {
	f := strings.Split(string(subject[len(AckPrefix):]), ".")
	if len(f) < 7 {
		return nil, ErrNoConsumer
	}
	var numbers [3]uint64 // the delivery count, the stream sequence and the consumer sequence
	for i := range numbers {
		var err error
		numbers[i], err = strconv.ParseUint(f[2+i], 10, 63)
		if err != nil {
			return nil, ErrNoConsumer
		}
	}
	deliveries, sequence, number := numbers[0], numbers[1], numbers[2]
	if sequence == 0 {
		return nil, ErrNoConsumer
	}
	a := &Ack{
		Stream:     f[0],
		Consumer:   f[1],
		Deliveries: int(min(deliveries, math.MaxInt32)),
		Offset:     sequence - 1,
		Number:     number,
	}
	data = bytes.TrimSpace(data)
	switch string(data) {
	case "", "+ACK", "+OK": // nats.py sends an empty payload
		a.Verb = "+ACK"
		return a, nil
	case "+WPI":
		a.Verb = "+WPI"
		return a, nil
	}
	for _, verb := range []string{"-NAK", "+TERM", "+NXT"} {
		if rest, ok := bytes.CutPrefix(data, []byte(verb)); ok {
			a.Verb = verb
			a.Rest = string(bytes.TrimSpace(rest))
		}
	}
	switch a.Verb {
	case "":
		return nil, Refuse(400, 10003, "Tidewire does not know this kind of ack")
	case "+TERM":
		a.Rest = a.Rest[:min(len(a.Rest), wire.MaxReason)]
	case "-NAK":
		var r struct {
			Delay time.Duration `json:"delay"`
		}
		if json.Unmarshal([]byte(a.Rest), &r) != nil {
			r.Delay, _ = time.ParseDuration(a.Rest)
		}
		a.Delay = r.Delay
	}
	return a, nil
}
