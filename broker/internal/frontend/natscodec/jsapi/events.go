package jsapi

import (
	"crypto/rand"
	"encoding/json"
	"time"
)

// Event is an advisory or a metric about one record of a consumer.
type Event struct {
	Subject string `json:"-"`

	Type        string        `json:"type"`
	ID          string        `json:"id"`
	Time        time.Time     `json:"timestamp"`
	Stream      string        `json:"stream"`
	Consumer    string        `json:"consumer"`
	ConsumerSeq uint64        `json:"consumer_seq,omitempty"`
	StreamSeq   uint64        `json:"stream_seq"`
	AckTime     time.Duration `json:"ack_time,omitempty"`
	Deliveries  int           `json:"deliveries"`
	Reason      string        `json:"reason,omitempty"`
}

// event returns an event about the delivery. subject and kind are the middle of its subject and the end of its type.
func (a *Ack) event(subject, kind string) *Event {
	const idLength = 22
	return &Event{
		Subject:     "$JS.EVENT." + subject + "." + a.Stream + "." + a.Consumer,
		Type:        "io.nats.jetstream." + kind,
		ID:          rand.Text()[:idLength],
		Time:        time.Now().UTC(),
		Stream:      a.Stream,
		Consumer:    a.Consumer,
		ConsumerSeq: a.Number,
		StreamSeq:   a.Offset + 1,
		Deliveries:  a.Deliveries,
		Reason:      a.Rest,
	}
}

// Exhausted returns the advisory for a record that has used up max_deliver.
func Exhausted(stream, consumer string, offset uint64, deliveries int) *Event {
	a := Ack{Stream: stream, Consumer: consumer, Offset: offset, Deliveries: deliveries}
	return a.event("ADVISORY.CONSUMER.MAX_DELIVERIES", "advisory.v1.max_deliver")
}

// Terminated returns the advisory for +TERM.
func (a *Ack) Terminated() *Event {
	return a.event("ADVISORY.CONSUMER.MSG_TERMINATED", "advisory.v1.terminated")
}

// Sample returns the metric for an ack. took is the time from the delivery to the ack.
func (a *Ack) Sample(took time.Duration) *Event {
	e := a.event("METRIC.CONSUMER.ACK", "metric.v1.consumer_ack")
	e.AckTime = max(took, 1)
	e.Reason = ""
	return e
}

// JSON returns the payload of the event's message.
func (e *Event) JSON() []byte {
	b, _ := json.Marshal(e) // it has only strings, numbers and the current time
	return b
}
