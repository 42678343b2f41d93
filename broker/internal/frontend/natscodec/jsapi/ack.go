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

// AckPrefix begins the reply subjects of records. The rest is the stream, the consumer, how often and where the record was delivered, its time in
// nanoseconds, and how many are left:
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERED.SEQUENCE.NUMBER.TIME.PENDING
const AckPrefix = "$JS.ACK."

// Ack is what a client says of a record.
type Ack struct {
	Stream, Consumer string
	Deliveries       int
	Offset           uint64
	Number           uint64 // of the delivery, among all of the consumer

	Verb  string        // +ACK, -NAK, +WPI (the client still works), +TERM, or +NXT (it wants the next record)
	Delay time.Duration // of -NAK
	Rest  string        // the reason of +TERM, or the request of +NXT
}

// Subject returns the reply subject of a record that was stored at a time.
func (a *Ack) Subject(stored time.Time, left uint64) []byte {
	b := append(make([]byte, 0, 120), AckPrefix...)
	b = append(append(b, a.Stream...), '.')
	b = append(append(b, a.Consumer...), '.')
	for _, n := range []uint64{uint64(a.Deliveries), a.Offset + 1, a.Number, uint64(stored.UnixNano())} {
		b = append(strconv.AppendUint(b, n, 10), '.')
	}
	return strconv.AppendUint(b, left, 10)
}

// ParseAck reads a message whose subject begins with AckPrefix. A NAK with a delay that cannot be read has none, as with nats-server.
func ParseAck(subject, data []byte) (*Ack, error) {
	f := strings.Split(string(subject[len(AckPrefix):]), ".")
	if len(f) < 7 {
		return nil, ErrNoConsumer
	}
	var numbers [3]uint64
	for i := range numbers {
		var err error
		numbers[i], err = strconv.ParseUint(f[2+i], 10, 63)
		if err != nil {
			return nil, ErrNoConsumer
		}
	}
	if numbers[1] == 0 {
		return nil, ErrNoConsumer
	}
	a := &Ack{Stream: f[0], Consumer: f[1], Deliveries: int(min(numbers[0], math.MaxInt32)), Offset: numbers[1] - 1, Number: numbers[2]}
	data = bytes.TrimSpace(data)
	switch string(data) {
	case "", "+ACK", "+OK": // nats.py says nothing
		a.Verb = "+ACK"
		return a, nil
	case "+WPI":
		a.Verb = "+WPI"
		return a, nil
	}
	for _, verb := range []string{"-NAK", "+TERM", "+NXT"} {
		if rest, ok := bytes.CutPrefix(data, []byte(verb)); ok {
			a.Verb, a.Rest = verb, string(bytes.TrimSpace(rest))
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
