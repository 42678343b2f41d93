// Package natssize says how many bytes a message counts against max_bytes, as in the files of nats-server.
package natssize

import "github.com/tidewire/tidewire/proto/wire"

// Message returns the size of a message from the lengths of its parts. headers is the sum of Header.
func Message(subject, headers, value int) uint32 {
	const (
		fixed       = 30                          // for each message
		headerBlock = 4 + len("NATS/1.0\r\n\r\n") // for a message with headers
	)
	if headers > 0 {
		headers += headerBlock
	}
	return uint32(fixed + subject + headers + value)
}

// Header returns the size of the line of a header.
func Header(name, value int) int { return name + len(": \r\n") + value }

// Record returns the size of a stored record as a NATS message.
func Record(r *wire.Record) uint32 {
	headers := 0
	for h := range r.Headers {
		headers += Header(len(h.Name), len(h.Value))
	}
	return Message(len(r.Subject), headers, len(r.Key)+len(r.Value))
}
