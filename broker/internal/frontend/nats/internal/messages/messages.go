// Package messages finds, counts and purges the messages of a stream. The caller has checked the permissions.
package messages

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// Stream is a stream as NATS clients see it. Its methods are safe for concurrent use, and may read the disk.
type Stream struct {
	Log   Log
	Rules *streamrules.Stream // the stream's subject index, which says which records are visible
	Large *large.Pool
}

// Log is this node's replica of the stream's partition.
type Log interface {
	streamrules.Log
	// AtWithin calls visit with the record at an offset. largest limits the entry that it loads, as in storage.Reader.
	AtWithin(offset uint64, largest int, visit func(*streamrules.Record)) (found bool, err error)
	// Confirm waits until this replica has all records that were acknowledged before the call.
	Confirm(ctx context.Context) error
	// CommittedBefore returns an offset below which all records were committed before t: see replica.Commits.Before.
	CommittedBefore(t time.Time) uint64
}

// Message is a copy of a record, as NATS clients get it.
type Message struct {
	Subject []byte
	Head    []byte
	Data    []byte
	Offset  uint64
	Time    time.Time
	TTL     int64       // ms; 0: it does not expire
	Hold    *large.Hold // of a large record; the caller releases it
}

// CopyOf returns the message of a record.
func CopyOf(r *streamrules.Record) *Message {
	return &Message{
		Subject: bytes.Clone(r.Subject),
		Head:    protocol.RecordHead(r.Record),
		Data:    bytes.Clone(r.Value),
		Offset:  r.Offset,
		Time:    TimeOf(r.Stored),
		TTL:     r.TTL(),
	}
}

// Answer returns the answer to STREAM.MSG.GET.
func (m *Message) Answer() any {
	type message struct {
		Subject string    `json:"subject"`
		Seq     uint64    `json:"seq"`
		Head    []byte    `json:"hdrs,omitempty"`
		Data    []byte    `json:"data,omitempty"`
		Time    time.Time `json:"time"`
	}
	return struct {
		Message message `json:"message"`
	}{message{Subject: string(m.Subject), Seq: Sequence(m.Offset), Head: m.Head, Data: m.Data, Time: m.Time}}
}

// DirectHead returns the headers with which a direct get sends the message, followed by the extra header lines.
// It returns nil if the client wants none.
func (m *Message) DirectHead(stream string, none bool, lines ...string) []byte {
	if none {
		return nil
	}
	head := m.Head
	if head == nil {
		head = []byte(protocol.HeadLine + "\r\n\r\n")
	}
	head = fmt.Appendf(head[:len(head)-2],
		"Nats-Stream: %s\r\nNats-Subject: %s\r\nNats-Sequence: %d\r\nNats-Time-Stamp: %s\r\n",
		stream, m.Subject, Sequence(m.Offset), m.Time.Format(time.RFC3339Nano))
	for _, line := range lines {
		head = append(append(head, line...), "\r\n"...)
	}
	return append(head, "\r\n"...)
}

// Sequence is the number of a record for NATS clients, which count from 1.
func Sequence(offset uint64) uint64 { return offset + 1 }

// TimeOf converts Unix milliseconds.
func TimeOf(ms int64) time.Time {
	return time.UnixMilli(min(ms, math.MaxInt64/int64(time.Millisecond))).UTC() // clients count nanoseconds in 64 bits
}
