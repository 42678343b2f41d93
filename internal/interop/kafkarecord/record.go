// Package kafkarecord converts records between the form of Kafka and that of Tidewire. A record that goes in and out
// again is the same.
//
// A record of Tidewire has a subject, and does not tell null from empty. Three headers carry the difference:
//
//	Tidewire-Record-Subject  only in Kafka's form: the subject, if it is not the name of the topic
//	Tidewire-Deleted         only in Tidewire's form: the value is null
//	Tidewire-Kafka           only in Tidewire's form, and rare: "key" if the key is empty and not null, and the numbers
//	                         of the headers whose values are null, from 0. Commas separate them, as in "key,0,2"
package kafkarecord

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// SubjectHeader names the subject of a record in Kafka's form.
	SubjectHeader = "Tidewire-Record-Subject"

	notesHeader = wire.KafkaHeader
)

var (
	subjectName = []byte(SubjectHeader)
	notesName   = []byte(notesHeader)
	deletedName = []byte(wire.DeletedHeader)
)

// Record is a record in Kafka's form. A nil key, value or value of a header is null.
type Record struct {
	Time       int64 // Unix ms
	Key, Value []byte
	Headers    []wire.Header
}

// Converter has the buffers for one record at a time. The zero value is ready. It is not safe for concurrent use.
type Converter struct {
	headers []wire.Header
	notes   []byte
}

// Append adds a record of a topic to a batch. Errors: those of wire.Builder.Append; *wire.MalformedError for a header
// that only Tidewire may set.
func (c *Converter) Append(b *wire.Builder, topic string, r *Record) error {
	subject := topic
	c.headers = c.headers[:0]
	c.notes = c.notes[:0]
	if r.Key != nil && len(r.Key) == 0 {
		c.notes = append(c.notes, ","+wire.KafkaEmptyKey...)
	}
	for _, h := range r.Headers {
		switch string(h.Name) {
		case SubjectHeader:
			subject = string(h.Value)
			continue
		case notesHeader:
			return &wire.MalformedError{
				What:   "record",
				Reason: fmt.Sprintf("only Tidewire sets the header %s: give yours another name", notesHeader),
			}
		}
		if h.Value == nil {
			c.notes = strconv.AppendInt(append(c.notes, ','), int64(len(c.headers)), 10)
		}
		c.headers = append(c.headers, h)
	}
	if r.Value == nil {
		c.headers = append(c.headers, wire.Header{Name: deletedName})
	}
	if len(c.notes) > 0 {
		c.headers = append(c.headers, wire.Header{Name: notesName, Value: c.notes[1:]})
	}
	return b.Append(subject, r.Key, r.Value, c.headers, r.Time)
}

// Out returns a stored record of a topic in Kafka's form. The result refers to r, and is valid until the next use of c.
func (c *Converter) Out(topic string, r *wire.Record) Record {
	out := Record{Time: r.Time, Value: notNull(r.Value)}
	if r.HasKey() {
		out.Key = notNull(r.Key)
	}
	c.headers = c.headers[:0]
	if r.HeaderCount() > 0 {
		c.takeHeaders(r, &out)
	}
	if string(r.Subject) != topic {
		c.headers = append(c.headers, wire.Header{Name: subjectName, Value: r.Subject})
	}
	out.Headers = c.headers
	return out
}

// takeHeaders puts the headers that a client gets into c.headers, and applies the others to out.
func (c *Converter) takeHeaders(r *wire.Record, out *Record) {
	var notes []byte
	deleted := -1
	for h := range r.Headers {
		switch string(h.Name) {
		case SubjectHeader: // a publisher must not pretend another subject
			continue
		case notesHeader:
			notes = h.Value
			continue
		case wire.DeletedHeader:
			deleted = len(c.headers)
		}
		c.headers = append(c.headers, wire.Header{Name: h.Name, Value: notNull(h.Value)})
	}
	for note := range bytes.SplitSeq(notes, []byte(",")) {
		if i, err := strconv.ParseUint(string(note), 10, 31); err == nil &&
			int(i) < len(c.headers) && len(c.headers[i].Value) == 0 {
			c.headers[i].Value = nil
		}
	}
	if deleted >= 0 && len(r.Value) == 0 {
		out.Value = nil
		c.headers = append(c.headers[:deleted], c.headers[deleted+1:]...)
	}
}

func notNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}
