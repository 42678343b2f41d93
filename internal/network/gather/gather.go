// Package gather wraps the connection below TLS, to combine its writes. TLS writes each record, of at most 16 KiB, on
// its own. Conn gathers the records, so that a large message needs few system calls.
package gather

import (
	"net"
	"sync"
)

// keptBytes is the size of the largest buffer that a Conn keeps for the next message.
const keptBytes = 1 << 20

// Conn delays what is written between Hold and Flush. Set its fields while no Read or Write runs.
type Conn struct {
	net.Conn

	// Limit is the most bytes that Conn holds before it writes them. 0: no limit.
	Limit int

	// Arrived gets the bytes of each Read, and must not keep them. On a narrow link, one TLS record takes seconds, so
	// only this shows that the other side is alive. It may be nil.
	Arrived func(b []byte)

	mu      sync.Mutex // guards the fields below: TLS also writes while it reads, for example when the keys change
	holding bool
	held    []byte
}

func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.Arrived != nil {
		c.Arrived(b[:n])
	}
	return n, err
}

// Write sends b, or copies it if c is holding.
func (c *Conn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.holding {
		return c.Conn.Write(b)
	}
	if c.Limit > 0 && len(c.held)+len(b) > c.Limit {
		if err := c.sendLocked(); err != nil {
			return 0, err
		}
	}
	c.held = append(c.held, b...)
	return len(b), nil
}

// Hold delays later writes until Flush.
func (c *Conn) Hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holding = true
}

// Flush sends what c holds with one write, and ends the hold.
func (c *Conn) Flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holding = false
	return c.sendLocked()
}

func (c *Conn) sendLocked() error {
	if len(c.held) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.held)
	c.held = c.held[:0]
	if cap(c.held) > keptBytes {
		c.held = nil
	}
	return err
}
