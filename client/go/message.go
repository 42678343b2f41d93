package client

import (
	"bytes"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Message is one record to publish. Publish and PublishAsync copy it before they return, so the caller may then change
// all of it.
type Message struct {
	Subject string    // dot-separated tokens, 1 to 255 bytes: "orders.new"
	Key     []byte    // chooses the partition, so records with the same key stay in order; empty: the subject chooses it
	Value   []byte    // any bytes, or none
	Headers []Header  // the broker keeps their order
	Time    time.Time // the time of the record, in the years 1 to 9999, stored in milliseconds; zero: now

	// ID says which message this is, however often it is published, and by whom. If the partition has a record with the
	// same Subject and ID, it does not store another one, and the Ack has the offset of the first. So an application
	// that was restarted can publish again what may not have been stored. It must use the same Key too.
	//
	// A partition remembers the IDs of its last 262,144 records that had one, each for at least two minutes, or for the
	// --id-window of its stream. Pauses in which nobody publishes to the partition do not count for the two minutes.
	// Readers do not get the ID. Empty: none.
	ID string

	// Origin ties the message to repeatable work, so that it is stored once however late the repeat is. Nil: none.
	Origin *Origin

	// TTL is how long the record lives, at least time.Millisecond, from when the broker stores it. After that, nobody
	// gets it, and the broker removes it in the background. Readers see it as the header Tidewire-TTL. Zero: as long as
	// the stream keeps it.
	TTL time.Duration

	// Delay is how long queues wait before they deliver the record, from when the broker stores it. Later records with
	// the same Key wait too. All other readers get the record at once, with the header Tidewire-Delay. It must be
	// shorter than the TTL and the MaxAge of the stream; otherwise the error is ErrLimit. Zero or less: none, so
	// time.Until gives a Delay for any time.
	Delay time.Duration

	// Compress has the client compress the batch of this record, as WithCompression does for all batches.
	Compress bool

	// Placement is ToPartition(n) or Spread(). By default the Key chooses the partition, or without one the Subject.
	Placement Placement
}

// addTimes gives the message the headers for its TTL and its Delay.
func (m *Message) addTimes() error {
	switch {
	case m.TTL != 0 && m.TTL < time.Millisecond:
		return &Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("a TTL of %s is not at least 1 ms", m.TTL)}
	case m.TTL != 0:
		m.setMillis(wire.TTLHeader, m.TTL)
	}
	if m.Delay > 0 {
		m.setMillis(wire.DelayHeader, wholeMs(min(m.Delay, math.MaxInt64-time.Millisecond)))
	}
	return nil
}

// setMillis replaces the headers with a name by one that has a time in milliseconds.
func (m *Message) setMillis(name string, d time.Duration) {
	// The caller keeps its slice.
	own := slices.DeleteFunc(slices.Clone(m.Headers), func(h Header) bool { return h.Name == name })
	m.Headers = append(own, Header{name, strconv.AppendInt(nil, d.Milliseconds(), 10)})
}

// Header is a name of 1 to 255 bytes and a value, stored with a record.
type Header struct {
	Name  string
	Value []byte
}

// Ack says where a record is stored. When the client returns an Ack,
// the record is on stable storage on Quorum of the partition's Voters.
type Ack struct {
	Stream    string
	Partition uint32
	Offset    uint64
	Epoch     uint64 // the leader epoch in which the record was appended
	Quorum    int
	Voters    int
	// Duplicate says that this record was not stored, because one with the same Subject and ID was stored before.
	// Offset is that of the first record, and Epoch is 0.
	Duplicate bool
}

// String returns all fields for people to read, for example: orders/0 offset 41, epoch 1, durable on 1 of 1.
func (a Ack) String() string {
	if a.Duplicate {
		return fmt.Sprintf("%s/%d offset %d, a duplicate, durable on %d of %d",
			a.Stream, a.Partition, a.Offset, a.Quorum, a.Voters)
	}
	return fmt.Sprintf("%s/%d offset %d, epoch %d, durable on %d of %d",
		a.Stream, a.Partition, a.Offset, a.Epoch, a.Quorum, a.Voters)
}

// Record is one stored record.
//
// The application may keep records. Records that arrived together share up to a megabyte of memory, which is freed when
// the application keeps none of them. To keep a few records of many, keep their Clones. With LentRecords, a record is
// valid only until the next one.
type Record struct {
	Stream    string // name of the stream
	Subject   string
	Partition uint32
	Offset    uint64
	Epoch     uint64 // the leader epoch in which the record was appended
	Key       []byte // empty: the record has no key
	Value     []byte

	time          int64 // Unix ms, set by the producer
	stored        int64 // Unix ms, set by the broker
	streamID      uint64
	assignmentSeq uint64       // from a Consumer: the partition's assignmentSeq when it was yielded, plus 1; otherwise 0
	raw           *wire.Record // has the headers; nil if there are none or if the record is a clone
	own           []Header     // the headers of a clone
}

// NewRecord returns a record with the subject, key, value, headers and time of m, to test a handler without a node.
// Stored returns the same time as Time. The caller can set the other fields, such as Offset. For the handler of a queue,
// use Delivery{Record: NewRecord(m)}, whose Ack, Nak, Extend and Reject do nothing.
func NewRecord(m Message) Record {
	if m.Time.IsZero() {
		m.Time = time.Now()
	}
	ms := m.Time.UnixMilli()
	return Record{Subject: m.Subject, Key: m.Key, Value: m.Value, own: m.Headers, time: ms, stored: ms}.Clone()
}

// PartitionID returns the stream and the partition of the record.
func (r Record) PartitionID() PartitionID { return PartitionID{r.Stream, r.Partition} }

// Time returns the time that the publisher gave the record, in milliseconds. For a time outside the years 1 to 9999,
// it returns the nearest one within them.
func (r Record) Time() time.Time { return time.UnixMilli(wire.ClampTime(r.time)) }

// Stored returns the time when the broker received the record, in milliseconds.
func (r Record) Stored() time.Time { return time.UnixMilli(wire.ClampTime(r.stored)) }

// StreamID returns the number of the stream. A later stream with the same name has another number.
func (r Record) StreamID() uint64 { return r.streamID }

// HeaderCount returns the number of headers.
func (r Record) HeaderCount() int {
	if r.raw != nil {
		return r.raw.HeaderCount()
	}
	return len(r.own)
}

// Header returns the value of the first header with this name, and whether there is one.
func (r Record) Header(name string) (value []byte, ok bool) {
	for _, h := range r.own {
		if h.Name == name {
			return h.Value, true
		}
	}
	if r.raw != nil {
		r.raw.Headers(func(h wire.Header) bool {
			if string(h.Name) == name {
				value = h.Value
				ok = true
			}
			return !ok
		})
	}
	return value, ok
}

// Headers yields the headers in the order in which the publisher gave them.
func (r Record) Headers() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, h := range r.own {
			if !yield(h.Name, h.Value) {
				return
			}
		}
		if r.raw != nil {
			r.raw.Headers(func(h wire.Header) bool { return yield(string(h.Name), h.Value) })
		}
	}
}

// HeaderList returns the headers in the form that a Message needs: Message{Headers:
// rec.HeaderList()} passes them on. The values are the bytes of the record, not copies.
func (r Record) HeaderList() []Header {
	if r.HeaderCount() == 0 {
		return nil
	}
	list := make([]Header, 0, r.HeaderCount())
	for name, value := range r.Headers() {
		list = append(list, Header{name, value})
	}
	return list
}

// Clone returns a copy of the record with its own bytes.
func (r Record) Clone() Record {
	r.Key = bytes.Clone(r.Key)
	r.Value = bytes.Clone(r.Value)
	own := r.HeaderList()
	for i := range own {
		own[i].Value = bytes.Clone(own[i].Value)
	}
	r.own = own
	r.raw = nil
	return r
}

// timeOr returns the time of the record in Unix ms, or now if it has none. It refuses a time that the node would
// refuse, so that the other records of the batch do not fail with it.
func (m *Message) timeOr(now int64) (int64, error) {
	if m.Time.IsZero() {
		return now, nil
	}
	if m.Time.Before(time.UnixMilli(wire.MinTime)) || !m.Time.Before(time.UnixMilli(wire.MaxTime+1)) { // UnixMilli may overflow
		return 0, &Error{
			Code:    wire.CodeMalformed,
			Message: "the time " + m.Time.UTC().Format(time.RFC3339Nano) + " is outside the years 1 to 9999",
		}
	}
	return m.Time.UnixMilli(), nil
}
