// Package natssize says how many bytes a message counts against max_bytes, as in the files of nats-server.
package natssize

import "github.com/tidewire/tidewire/proto/wire"

// Message returns the size of a message from the lengths of its parts. headers is the total size of its header
// lines, each as the function Header returns it.
func Message(subject, headers, value int) uint32 {
	const (
		// fixed is the overhead of each message: its length (4), sequence (8), time (8), subject length (2) and hash (8).
		fixed = 30
		// headerBlock is added for a message with headers: their length, their first line, and the empty last one.
		headerBlock = 4 + len("NATS/1.0\r\n\r\n")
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
