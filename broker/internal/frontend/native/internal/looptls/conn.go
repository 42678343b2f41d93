// Package looptls encrypts and decrypts a connection on its event loop, without blocking.
package looptls

import (
	"crypto/tls"
	"errors"
	"slices"

	"github.com/panjf2000/gnet/v2"

	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
)

// Conn is a TLS connection on an event loop. It replaces gnet's connection in a session: Peek, Discard and Write handle
// plaintext, and the embedded connection carries the TLS records. Only the loop touches it.
type Conn struct {
	gnet.Conn
	tls     *tls.Conn
	records *port.TLSRecords
	plain   []byte // decrypted bytes; nil if the session has consumed all
	taken   int    // bytes of plain that the session has consumed
	ended   bool   // EndWriting was called

	buffer  func() []byte
	release func([]byte)
}

// New wraps a socket whose TLS handshake is complete. buffer takes a buffer from the event loop's pool, and release
// returns it.
func New(socket gnet.Conn, e *port.Entrant, buffer func() []byte, release func([]byte)) *Conn {
	return &Conn{
		Conn:    socket,
		tls:     e.TLS,
		records: e.Below,
		plain:   append(buffer(), e.First...),
		buffer:  buffer,
		release: release,
	}
}

// Receive decrypts what has arrived. An error, which may be io.EOF, ends the connection. What came before
// it can still be served.
func (c *Conn) Receive() error {
	c.records.In, _ = c.Next(-1)
	var err error
	for err == nil {
		if c.plain == nil {
			c.plain = c.buffer()
		}
		if cap(c.plain)-len(c.plain) < 1<<10 {
			if c.taken > len(c.plain)/2 {
				c.plain = c.plain[:copy(c.plain, c.plain[c.taken:])]
				c.taken = 0
			}
			c.plain = slices.Grow(c.plain, peer.RecordBytes)
		}
		var n int
		n, err = c.tls.Read(c.plain[len(c.plain):cap(c.plain)])
		c.plain = c.plain[:len(c.plain)+n]
	}
	c.records.In = nil
	c.releaseIfDrained()
	if errors.Is(err, port.ErrNotYet) {
		err = nil
	}
	return errors.Join(err, c.send()) // TLS may have produced a record of its own while reading
}

// releaseIfDrained gives the buffer back if the session has taken everything.
func (c *Conn) releaseIfDrained() {
	if c.taken == len(c.plain) && c.plain != nil {
		c.release(c.plain)
		c.plain = nil
		c.taken = 0
	}
}

// InboundBuffered returns how many bytes the session can take.
func (c *Conn) InboundBuffered() int { return len(c.plain) - c.taken }

// Peek returns the next n bytes, or all if n is not above 0. They are valid until Discard.
func (c *Conn) Peek(n int) ([]byte, error) {
	if n <= 0 {
		n = c.InboundBuffered()
	}
	return c.plain[c.taken : c.taken+n], nil
}

// Discard takes n bytes, or all if n is not above 0.
func (c *Conn) Discard(n int) (int, error) {
	if has := c.InboundBuffered(); n <= 0 || n > has {
		n = has
	}
	c.taken += n
	c.releaseIfDrained()
	return n, nil
}

// Write encrypts b and sends it with one write. b is free again when Write returns. The result is the size of the
// records, not that of b, as OutboundBuffered counts them too.
func (c *Conn) Write(b []byte) (int, error) {
	if c.records.Out == nil {
		c.records.Out = c.buffer()
	}
	const overhead = 64 // of a record, more than any cipher needs
	c.records.Out = slices.Grow(c.records.Out, len(b)+(len(b)/peer.RecordBytes+1)*overhead)
	if _, err := c.tls.Write(b); err != nil {
		return 0, err
	}
	size := len(c.records.Out)
	return size, c.send()
}

// send writes the records that TLS has made. gnet keeps what the client does not take.
func (c *Conn) send() error {
	out := c.records.Out
	if out == nil {
		return nil
	}
	c.records.Out = nil
	var err error
	if len(out) > 0 {
		_, err = c.Conn.Write(out)
	}
	c.release(out)
	return err
}

// EndWriting tells the client that nothing follows.
func (c *Conn) EndWriting() {
	if !c.ended {
		c.ended = true
		_ = c.tls.CloseWrite() // cannot fail: it only appends to the records
		_ = c.send()
	}
}
