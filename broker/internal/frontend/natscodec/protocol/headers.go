package protocol

import (
	"bytes"
	"fmt"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// HeadLine begins the headers of a message. A message from the server may have a status after it.
const HeadLine = "NATS/1.0"

// HeaderOf returns the value of the first header with this name.
func HeaderOf(all []client.Header, name string) (value string, ok bool) {
	for i := range all {
		if all[i].Name == name {
			return string(all[i].Value), true
		}
	}
	return "", false
}

// AlreadyDelivered reports whether plain subscribers have got a record before it was stored, which
// importnames.PassedHeader marks.
func AlreadyDelivered(r *wire.Record) bool {
	for h := range r.Headers {
		if string(h.Name) == importnames.PassedHeader {
			return true
		}
	}
	return false
}

// keyHeader is the header with the key of a record that a Tidewire client has published.
const keyHeader = "Tidewire-Key"

// RecordHead returns the headers of a record as NATS clients get them; none if there are none. It leaves out values
// with line ends: they would look like other headers.
func RecordHead(r *wire.Record) (head []byte) {
	add := func(name, value []byte) {
		if bytes.ContainsAny(name, "\r\n:") || bytes.ContainsAny(value, "\r\n") ||
			string(name) == importnames.PassedHeader {
			return
		}
		if head == nil {
			head = append(head, HeadLine+"\r\n"...)
		}
		head = append(head, name...)
		head = append(head, ": "...)
		head = append(head, value...)
		head = append(head, "\r\n"...)
	}
	if len(r.Key) > 0 {
		add([]byte(keyHeader), r.Key)
	}
	if r.HeaderCount() > 0 {
		for h := range r.Headers {
			add(h.Name, h.Value)
		}
		if IsTombstone(r) {
			add([]byte("KV-Operation"), []byte("DEL")) // how NATS KV clients recognize a tombstone
		}
	}
	if head != nil {
		head = append(head, "\r\n"...)
	}
	return head
}

// IsTombstone reports whether a record is a tombstone, such as one that replaces an expired value.
func IsTombstone(r *wire.Record) bool {
	if len(r.Value) > 0 {
		return false
	}
	for h := range r.Headers {
		if string(h.Name) == wire.DeletedHeader {
			return true
		}
	}
	return false
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// Status returns headers that only have a status, such as 404 No Messages, and further lines.
func Status(what string, lines ...string) []byte {
	head := HeadLine + " " + oneLine.Replace(what) + "\r\n"
	if len(lines) > 0 {
		head += strings.Join(lines, "\r\n") + "\r\n"
	}
	return []byte(head + "\r\n")
}

// MissedHeader tells a client which sequences are lost. The consumer's next message carries it. A status message would not
// do, because it would end the fetches of many clients with an error.
const MissedHeader = "Tidewire-Missed"

// Headers with which a message can ask for something.
const (
	IDHeader              = "Nats-Msg-Id"
	ExpectedStream        = "Nats-Expected-Stream"
	ExpectedLast          = "Nats-Expected-Last-Sequence"
	ExpectedLastID        = "Nats-Expected-Last-Msg-Id"
	ExpectedSubjectLast   = "Nats-Expected-Last-Subject-Sequence"
	ExpectedSubjectOfLast = "Nats-Expected-Last-Subject-Sequence-Subject"
	BatchCommit           = "Nats-Batch-Commit"
)

// WithHeader returns a copy of head with one more header.
func WithHeader(head []byte, name, value string) []byte {
	if head == nil {
		head = []byte(HeadLine + "\r\n\r\n")
	}
	end := len(head) - len("\r\n") // without the empty line
	return fmt.Appendf(head[:end:end], "%s: %s\r\n\r\n", name, value)
}

// SizeOf returns about how many bytes the message had that became a record.
func SizeOf(r *wire.Record) uint32 {
	size := len(r.Subject) + len(r.Key) + len(r.Value)
	if r.HeaderCount() > 0 {
		size += len(HeadLine + "\r\n\r\n")
		for h := range r.Headers {
			size += len(h.Name) + len(h.Value) + len(": \r\n")
		}
	}
	return uint32(size)
}
