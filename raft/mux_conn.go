package raft

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// gatherTime is how long frames that are not urgent, such as heartbeats, wait for others, so that they are written together.
	gatherTime = 10 * time.Millisecond
	// writeBytes is about how much payload of ordinary frames one write sends.
	writeBytes = 256 << 10
	// A frame with more payload than bulkBytes is a bulk frame. It is sent to a follower that catches up. Other frames overtake it. The
	// caller does not write it itself, because the write may block for longer than the caller's context allows.
	bulkBytes = 64 << 10
	// roomBytes is how much a socket that is ready for writing takes without blocking. Linux calls a socket ready if a third of its buffer
	// is free, and gives an established connection at least 45 KiB.
	roomBytes = 8 << 10
	// readBytes is the size of the read buffer. The head of any append fits into it.
	readBytes = 64 << 10
)

var _ [readBytes - appendHeadBytes - appendEntryBytes*maxAppendEntries]struct{}

// muxConn is either end of a connection between two nodes. It writes and reads frames, answers PINGs, and notices when the other node is
// silent. One goroutine reads, and any goroutine may send.
//
// If no other goroutine is writing, a goroutine that sends a frame writes it itself. That saves a switch of goroutines for each publish.
// Otherwise the frame is queued, and the writer goroutine sends it. On a busy connection the writer sends all frames, so
// that one write carries those of many groups. It waits for no timer.
type muxConn struct {
	conn    net.Conn
	in      *bufio.Reader
	hasRoom func() bool   // reports whether the socket is ready for writing
	ended   chan struct{} // closed by close
	wake    chan struct{} // tells the writer goroutine to write; closed by close
	appends atomic.Int32  // appends with entries that are not answered yet

	// See mux_alive.go.
	opened     time.Time
	heard      atomic.Int64 // when the last bytes arrived, by peer.clock
	frameBegan int64        // when the first bytes of the frame that is being read arrived; 0 between frames
	peer       *peerActivity
	isData     atomic.Bool
	trips      roundTrips

	background sync.WaitGroup // everything that this connection has started

	mu       sync.Mutex // guards the fields below
	closed   bool
	measures bool      // this end measures the round trip
	pongDue  time.Time // the other end does, so this one will send a PONG by then
	writing  bool      // a goroutine is writing, or is about to
	wrote    bool      // something was written since keepAlive last checked
	small    []byte    // encoded frames without a body
	ready    []message // frames with a body; each head is the whole frame without the body
	bulk     []message // frames with more payload than bulkBytes
	gather   *time.Timer
	waiting  bool // whether the gather timer runs

	// Only the goroutine that writes uses these.
	spare   []byte
	buffers [][]byte
	joined  []byte
}

// newMuxConn takes over conn. It closes conn when ctx ends, if not earlier.
func newMuxConn(ctx context.Context, conn net.Conn, peer *peerActivity) *muxConn {
	c := &muxConn{conn: conn, hasRoom: roomOf(conn), ended: make(chan struct{}), wake: make(chan struct{}, 1)}
	c.in = bufio.NewReaderSize(c, readBytes)
	c.opened, c.peer = time.Now(), peer
	c.arrived()
	if below, ok := conn.(interface{ OnArrival(func()) }); ok {
		below.OnArrival(c.arrived)
	}
	c.background.Go(func() { c.keepAlive(ctx) })
	c.background.Go(c.writer)
	return c
}

// close ends the connection. It does not wait.
func (c *muxConn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked()
}

func (c *muxConn) closeLocked() {
	if c.closed {
		return
	}
	c.closed = true
	c.small, c.ready, c.bulk = nil, nil, nil
	if c.waiting {
		c.gather.Stop()
	}
	close(c.wake)
	close(c.ended)
	c.conn.Close()
}

// errAltered means that a message has a wrong checksum. It ends the connection, and the request is sent again on the next one.
var errAltered = errors.New("raft: a message was altered in transit")

// sumBytes is the size of the checksum at the end of each message.
const sumBytes = 4

// sumOf returns the start value of a message's checksum, which depends on the fields before the payload.
func sumOf(corr uint32, group uint64, kind uint8) uint32 {
	return corr ^ uint32(group) ^ uint32(group>>32) ^ uint32(kind)<<24
}

func addSum(sum uint32, b []byte) uint32 { return crc32.Update(sum, castagnoli, b) }

// incoming is a RAFT frame whose payload has not been read yet.
type incoming struct {
	corr  uint32
	group uint64
	kind  uint8
	size  int // of the payload; the caller must read the payload from muxConn.in and then call verify
}

// verify reads the checksum after a payload. sum is the computed one: sumOf, updated with the payload.
func (c *muxConn) verify(sum uint32) error {
	b, err := c.in.Peek(sumBytes)
	if err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(b) != sum {
		return errAltered
	}
	_, err = c.in.Discard(sumBytes)
	return err
}

// next reads the next RAFT frame up to its payload. It answers the PINGs that come before the frame.
func (c *muxConn) next() (incoming, error) {
	for {
		c.frameBegan = 0
		b, err := c.in.Peek(wire.HeaderBytes)
		if err != nil {
			return incoming{}, err
		}
		f, size, err := wire.DecodeHeader(b, wire.MaxFrameLimit)
		if err != nil {
			return incoming{}, err
		}
		c.in.Discard(wire.HeaderBytes)
		// These bytes are everything before the payload of a RAFT frame, or the whole body of a PING.
		b, err = c.in.Peek(min(size, binary.MaxVarintLen64+1))
		if err != nil {
			return incoming{}, err
		}
		switch f.Op {
		case wire.OpRaft:
			var r wire.Raft
			if err := r.Decode(b); err != nil {
				return incoming{}, err
			}
			head := len(b) - len(r.Payload)
			c.in.Discard(head)
			if size-head < sumBytes {
				return incoming{}, malformed("message", "%d bytes", size-head)
			}
			return incoming{corr: f.Corr, group: r.Group, kind: r.Kind, size: size - head - sumBytes}, nil
		case wire.OpPing, wire.OpPong:
			var p wire.Ping
			if err := p.Decode(b); err != nil {
				return incoming{}, err
			}
			c.in.Discard(size)
			c.pinged(f.Op, p, f.Corr)
		default:
			return incoming{}, fmt.Errorf("raft: a peer sent %s", f.Op)
		}
	}
}

// payload reads the payload of a frame into new memory.
func (c *muxConn) payload(f incoming) ([]byte, error) {
	var b []byte
	if f.size > 0 {
		b = make([]byte, f.size)
		if _, err := io.ReadFull(c.in, b); err != nil {
			return nil, err
		}
	}
	return b, c.verify(addSum(sumOf(f.corr, f.group, f.kind), b))
}

// sendMode selects the goroutine that writes a message.
type sendMode uint8

const (
	// sendNow: the caller writes it, unless another goroutine is writing or the connection is busy. A write blocks
	// while the other node does not read, at most until the connection counts as lost.
	sendNow sendMode = iota
	// sendGathered: it waits up to gatherTime for others, to be written together.
	sendGathered
	// sendWithoutBlocking: the caller writes it only if the socket has room. Otherwise another goroutine does.
	sendWithoutBlocking
)

// send queues a message, and writes it as mode says. A failed write closes the connection.
//
// The only error is net.ErrClosed. The message was then not sent.
func (c *muxConn) send(m message, corr uint32, mode sendMode) error {
	sum := addSum(sumOf(corr, m.group, m.kind), m.head)
	for _, b := range m.body {
		sum = addSum(sum, b)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	r := wire.Raft{Group: m.group, Kind: m.kind, Payload: m.head}
	if m.corr = corr; m.size == 0 && !m.entries {
		at := len(c.small)
		c.small = binary.LittleEndian.AppendUint32(r.AppendTo(c.small, corr), sum)
		binary.LittleEndian.PutUint32(c.small[at:], uint32(len(c.small)-at-4))
	} else {
		// The payload is not copied. head becomes the whole frame without the payload.
		m.head = r.AppendTo(make([]byte, 0, wire.HeaderBytes+binary.MaxVarintLen64+1+len(m.head)+sumBytes), corr)
		binary.LittleEndian.PutUint32(m.head, uint32(len(m.head)+m.size+sumBytes-4))
		m.body = append(m.body, binary.LittleEndian.AppendUint32(m.head[len(m.head):], sum)) // uses the rest of the memory of head
		if m.size <= bulkBytes {
			c.ready = append(c.ready, m)
		} else {
			c.bulk = append(c.bulk, m)
		}
	}
	switch {
	case c.writing:
	case mode == sendGathered:
		c.writeSoonLocked()
	case c.busy():
		c.wakeWriterLocked()
	default:
		c.writing = true
		if mode == sendNow && m.size <= bulkBytes || mode == sendWithoutBlocking && len(c.small)+m.size <= roomBytes && c.hasRoom() {
			c.writeLocked()
		}
		c.wakeWriterLocked()
	}
	return nil
}

// withdraw removes a bulk frame from the queue, unless its write has begun.
func (c *muxConn) withdraw(corr uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bulk = slices.DeleteFunc(c.bulk, func(m message) bool { return m.corr == corr })
}

// writeSoonLocked makes another goroutine write the queue within gatherTime.
func (c *muxConn) writeSoonLocked() {
	if c.closed || c.writing || c.waiting {
		return
	}
	c.waiting = true
	if c.gather == nil {
		c.gather = time.AfterFunc(gatherTime, c.gathered)
	} else {
		c.gather.Reset(gatherTime)
	}
}

// gathered is called when gatherTime is over.
func (c *muxConn) gathered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = false
	if !c.writing {
		c.wakeWriterLocked()
	}
}

// wakeWriterLocked leaves what is queued to the writer goroutine. No other goroutine may be writing.
func (c *muxConn) wakeWriterLocked() {
	if c.writing = c.queuedLocked(); c.writing {
		c.wake <- struct{}{} // never blocks: the writer takes the value before it clears writing
	}
}

// writer writes the frames that their senders do not write, until the connection is closed.
func (c *muxConn) writer() {
	for range c.wake {
		if c.busy() {
			runtime.Gosched() // groups that are ready to run add their frames first
		}
		c.mu.Lock()
		for c.queuedLocked() {
			c.writeLocked()
		}
		c.writing = false
		c.mu.Unlock()
	}
}

// busy reports whether several groups have appends in progress, so that more frames are likely to follow at once.
func (c *muxConn) busy() bool { return c.appends.Load() > nearAppends }

func (c *muxConn) queuedLocked() bool { return !c.closed && len(c.small)+len(c.ready)+len(c.bulk) > 0 }

// writeLocked writes the queued messages, but at most one bulk frame, so that messages that are queued meanwhile wait for no more than
// that. It releases the lock while it writes.
func (c *muxConn) writeLocked() {
	small, buffers := c.small, c.buffers[:0]
	if len(small) > 0 {
		buffers = append(buffers, small)
	}
	n := 0
	for size := 0; n < len(c.ready) && size < writeBytes; n++ {
		size += c.ready[n].size
	}
	buffers = takeMessages(buffers, &c.ready, n)
	if len(c.bulk) > 0 && !slices.ContainsFunc(c.ready, func(m message) bool { return m.entries && m.group == c.bulk[0].group }) {
		buffers = takeMessages(buffers, &c.bulk, 1)
	}
	c.small, c.spare = c.spare, nil
	c.wrote = true
	c.mu.Unlock()

	err := c.writeBuffers(buffers)
	clear(buffers)
	c.buffers = buffers

	c.mu.Lock()
	if cap(small) <= bulkBytes {
		c.spare = small[:0]
	}
	if err != nil {
		c.closeLocked()
	}
}

// writeBuffers writes the buffers with one write. A TCP connection can take several at once. Any other, such as one with TLS, would write
// each by itself, so they are copied together.
func (c *muxConn) writeBuffers(buffers [][]byte) (err error) {
	if _, tcp := c.conn.(*net.TCPConn); tcp && len(buffers) > 1 {
		out := net.Buffers(buffers)
		_, err = out.WriteTo(c.conn)
		return err
	}
	if len(buffers) == 1 {
		_, err = c.conn.Write(buffers[0])
		return err
	}
	c.joined = c.joined[:0]
	for _, b := range buffers {
		c.joined = append(c.joined, b...)
	}
	_, err = c.conn.Write(c.joined)
	if cap(c.joined) > 2*writeBytes { // it had a bulk frame
		c.joined = nil
	}
	return err
}

// takeMessages moves the first n messages of the queue to buffers.
func takeMessages(buffers [][]byte, queue *[]message, n int) [][]byte {
	for _, m := range (*queue)[:n] {
		buffers = append(append(buffers, m.head), m.body...)
		if m.taken != nil {
			close(m.taken)
		}
	}
	*queue = slices.Delete(*queue, 0, n)
	return buffers
}
