package harness

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Tap counts the batches in flight: those that its client has written to the socket, and that the node has not
// acknowledged. It looks at the client's connections, and is given to client.WithDialer.
type Tap struct {
	mu       sync.Mutex
	conns    map[*tapConn]struct{}
	inFlight int           // on all open connections
	lost     []int         // in flight on each connection when it was closed
	down     chan struct{} // closed when conns is empty
}

// NewTap makes a Tap without connections.
func NewTap() *Tap {
	down := make(chan struct{})
	close(down)
	return &Tap{conns: make(map[*tapConn]struct{}), down: down}
}

// Dial is a client.DialFunc.
func (t *Tap) Dial(ctx context.Context, address string) (net.Conn, error) {
	var d net.Dialer
	nc, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c := &tapConn{Conn: nc, tap: t, sent: make(map[uint32][]uint64)}
	c.out = frameScanner{skip: len(wire.Magic), frame: c.wrote}
	c.in = frameScanner{frame: c.read}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.conns) == 0 {
		t.down = make(chan struct{})
	}
	t.conns[c] = struct{}{}
	return c, nil
}

// InFlight returns how many batches are in flight.
func (t *Tap) InFlight() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.inFlight
}

// AwaitDown waits until the client has closed all its connections. It returns how many batches were in flight on the
// connections that were closed since the last call.
func (t *Tap) AwaitDown(bound time.Duration) (int, error) {
	t.mu.Lock()
	down := t.down
	t.mu.Unlock()
	select {
	case <-down:
	case <-time.After(bound):
		return 0, fmt.Errorf("the client still has a connection %v after the node ended", bound)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	for _, l := range t.lost {
		n += l
	}
	t.lost = t.lost[:0]
	return n, nil
}

// tapConn forwards all bytes and looks at their frames. It has none of the other methods of *net.TCPConn, so the client
// cannot send bytes past it.
type tapConn struct {
	net.Conn
	tap     *Tap
	out, in frameScanner
	closing sync.Once

	// Guarded by tap.mu.
	sent     map[uint32][]uint64 // by the Corr of a producer: for each batch in flight, the sequence after it
	inFlight int
}

func (c *tapConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.out.scan(b[:n])
	return n, err
}

func (c *tapConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.in.scan(b[:n])
	return n, err
}

func (c *tapConn) Close() error {
	c.closing.Do(func() {
		c.tap.mu.Lock()
		defer c.tap.mu.Unlock()
		delete(c.tap.conns, c)
		c.tap.lost = append(c.tap.lost, c.inFlight)
		c.tap.inFlight -= c.inFlight
		c.inFlight = 0
		if len(c.tap.conns) == 0 {
			close(c.tap.down)
		}
	})
	return c.Conn.Close()
}

func (c *tapConn) add(n int) {
	c.inFlight += n
	c.tap.inFlight += n
}

// wrote gets the beginning of each frame that was written completely.
func (c *tapConn) wrote(op wire.Op, corr uint32, body []byte) {
	const head = 4 + 4 + 1 + 1 + 2 + 8 // the header of a batch up to Sequence
	if op != wire.OpPublish || len(body) < head {
		return
	}
	end := binary.LittleEndian.Uint64(body[12:]) + uint64(binary.LittleEndian.Uint16(body[10:]))
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	if _, open := c.tap.conns[c]; open {
		c.sent[corr] = append(c.sent[corr], end)
		c.add(1)
	}
}

// read gets the beginning of each frame that was read completely. An ACK is never longer than this beginning.
func (c *tapConn) read(op wire.Op, corr uint32, body []byte) {
	if op != wire.OpAck && op != wire.OpError {
		return
	}
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	if _, open := c.tap.conns[c]; !open {
		return
	}
	inFlight := c.sent[corr]
	n := 0
	if op == wire.OpError {
		// The node has refused a batch. If the client sends it again, it counts again.
		n = min(1, len(inFlight))
	} else {
		var a wire.Ack
		if a.Decode(body) != nil {
			return // the client reports the error
		}
		for n < len(inFlight) && inFlight[n] <= a.Sequence+a.Count {
			n++
		}
	}
	c.sent[corr] = inFlight[n:]
	c.add(-n)
}

// frameScanner finds the frames in a stream of bytes without storing them. It calls frame at the end of each, with the
// first bytes of its body.
type frameScanner struct {
	skip  int // bytes to ignore: before the first frame, or at the end of the current one
	frame func(op wire.Op, corr uint32, body []byte)
	head  []byte // the beginning of the current frame
	want  int    // bytes that head must have; 0: the length of the frame is not known yet
}

const scanBytes = 64 // of each frame that frameScanner stores; an ACK has at most 10 + 42 bytes

func (s *frameScanner) scan(b []byte) {
	for len(b) > 0 {
		if s.skip > 0 {
			n := min(s.skip, len(b))
			s.skip -= n
			b = b[n:]
			if s.skip == 0 {
				s.done()
			}
			continue
		}
		want := s.want
		if want == 0 {
			want = 4
		}
		n := min(want-len(s.head), len(b))
		s.head = append(s.head, b[:n]...)
		b = b[n:]
		if len(s.head) < want {
			return
		}
		if s.want == 0 {
			whole := 4 + int(binary.LittleEndian.Uint32(s.head))
			s.want = min(whole, scanBytes)
			s.skip = 0
			if len(s.head) < s.want {
				continue
			}
		}
		s.skip = 4 + int(binary.LittleEndian.Uint32(s.head)) - len(s.head)
		if s.skip == 0 {
			s.done()
		}
	}
}

// done ends the current frame. The bytes before the first frame are not one.
func (s *frameScanner) done() {
	if len(s.head) >= wire.HeaderBytes {
		s.frame(wire.Op(s.head[4]), binary.LittleEndian.Uint32(s.head[6:]), s.head[wire.HeaderBytes:])
	}
	s.head = s.head[:0]
	s.want = 0
}
