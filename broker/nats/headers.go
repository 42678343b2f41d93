package nats

import (
	"bytes"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// headLine begins the headers of a message. A message from the server may have a status after it.
const headLine = "NATS/1.0"

// parseHead returns the headers of a message. It leaves out lines that are no headers.
func parseHead(head []byte) (all []client.Header) {
	_, rest, _ := bytes.Cut(head, []byte("\r\n"))
	for len(rest) > 0 {
		var line []byte
		line, rest, _ = bytes.Cut(rest, []byte("\r\n"))
		if name, value, ok := bytes.Cut(line, []byte(":")); ok && len(name) > 0 {
			all = append(all, client.Header{Name: string(name), Value: bytes.TrimSpace(value)})
		}
	}
	return all
}

// headerOf returns the value of the first header with this name.
func headerOf(all []client.Header, name string) (value string, ok bool) {
	for i := range all {
		if all[i].Name == name {
			return string(all[i].Value), true
		}
	}
	return "", false
}

// keyHeader is the header with the key of a record that a Tidewire client has published.
const keyHeader = "Tidewire-Key"

// recordHead returns the headers of a record as NATS clients get them; none if there are none. It leaves out values with line ends: they would look
// like other headers.
func recordHead(r *wire.Record) (head []byte) {
	add := func(name, value []byte) {
		if bytes.ContainsAny(name, "\r\n:") || bytes.ContainsAny(value, "\r\n") {
			return
		}
		if head == nil {
			head = append(head, headLine+"\r\n"...)
		}
		head = append(append(append(append(head, name...), ": "...), value...), "\r\n"...)
	}
	if len(r.Key) > 0 {
		add([]byte(keyHeader), r.Key)
	}
	if r.HeaderCount() > 0 {
		for h := range r.Headers {
			add(h.Name, h.Value)
		}
		if deletes(r) {
			add([]byte("KV-Operation"), []byte("DEL")) // how clients of key-value stores know a deletion
		}
	}
	if head != nil {
		head = append(head, "\r\n"...)
	}
	return head
}

// deletes reports whether a record is a deletion, for example in the place of a value that has expired.
func deletes(r *wire.Record) bool {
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

// status returns headers that only have a status, such as 404 No Messages, and further lines.
func status(what string, lines ...string) []byte {
	head := headLine + " " + oneLine.Replace(what) + "\r\n"
	if len(lines) > 0 {
		head += strings.Join(lines, "\r\n") + "\r\n"
	}
	return []byte(head + "\r\n")
}
