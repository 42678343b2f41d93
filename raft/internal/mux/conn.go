package mux

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

const (
	// GatherTime is how long frames that are not urgent, such as heartbeats, wait for others, so that they are written
	// together.
	GatherTime = 10 * time.Millisecond
	// writeBytes is about how much payload of ordinary frames one write sends.
	writeBytes = 256 << 10
	// A frame with more payload than BulkBytes is a bulk frame. It is sent to a follower that catches up. Other frames
	// overtake it. The caller does not write it itself, because the write may block for longer than the caller's
	// context allows.
	BulkBytes = 64 << 10
	// roomBytes is how much a socket that is ready for writing takes without blocking. Linux calls a socket ready if a
	// third of its buffer is free, and gives an established connection at least 45 KiB.
	roomBytes = 8 << 10
	// readBytes is the size of the read buffer. The head of any append fits into it.
	readBytes = 64 << 10
)

// This line checks at compile time that the head of the largest append fits into the read buffer.
var _ [readBytes - rpc.AppendHeadBytes - rpc.AppendEntryBytes*rpc.MaxAppendEntries]struct{}

// muxConn is either end of a connection between two nodes. It writes and reads frames, answers PINGs, and notices when
// the other node is silent. One goroutine reads, and any goroutine may send.
//
// If no other goroutine is writing, a goroutine that sends a frame writes it itself. That saves a switch of goroutines
// for each publish. Otherwise the frame is queued, and the writer goroutine sends it. On a busy connection the writer
// sends all frames, so that one write carries those of many groups. It waits for no timer.
type muxConn struct {
	conn    net.Conn
	in      *bufio.Reader
	hasRoom func() bool   // reports whether the socket is ready for writing
	ended   chan struct{} // closed by close
	wake    chan struct{} // tells the writer goroutine to write; closed by close
	appends atomic.Int32  // appends with entries that are not answered yet

	// These fields decide whether the connection is alive (alive.go).
	opened      time.Time
	lastArrival atomic.Int64 // when the last bytes arrived, by peer.clock
	frameBegan  int64        // when the first bytes of the frame that is being read arrived; 0 between frames
	peer        *peerActivity
	isData      atomic.Bool
	trips       roundTrips

	background sync.WaitGroup // everything that this connection has started

	mu            sync.Mutex // guards the fields below
	closed        bool
	measures      bool          // this end measures the round trip
	pongDue       time.Time     // if the other end measures, this end will send a PONG by then, and needs no PING
	writing       bool          // a goroutine is writing, or is about to
	wrote         bool          // something was written since keepAlive last checked
	small         []byte        // encoded frames without a body
	ready         []rpc.Message // frames with a body; each head is the whole frame without the body
	bulk          []rpc.Message // frames with more payload than BulkBytes
	gather        *time.Timer   // writes the queue after GatherTime
	gatherRunning bool          // the timer gather is set
	sentVersion   uint64        // the last Config.Version that was sent to the other end

	// Only the goroutine that writes uses these.
	spare   []byte
	buffers [][]byte
	joined  []byte
}

// newMuxConn takes over conn. It closes conn when ctx ends, if not earlier.
func newMuxConn(ctx context.Context, conn net.Conn, peer *peerActivity) *muxConn {
	c := &muxConn{
		conn:    conn,
		hasRoom: roomOf(conn),
		ended:   make(chan struct{}),
		wake:    make(chan struct{}, 1),
	}
	c.in = bufio.NewReaderSize(c, readBytes)
	c.opened = time.Now()
	c.peer = peer
	c.noteArrival()
	if below, ok := conn.(interface{ OnArrival(func()) }); ok {
		below.OnArrival(c.noteArrival)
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
	c.small = nil
	c.ready = nil
	c.bulk = nil
	if c.gatherRunning {
		c.gather.Stop()
	}
	close(c.wake)
	close(c.ended)
	c.conn.Close()
}

// errAltered means that a message has a wrong checksum. It ends the connection, and the request is sent again on the
// next one.
var errAltered = errors.New("raft: a message was altered in transit")

// incoming is a RAFT frame whose payload has not been read yet.
type incoming struct {
	corr  uint32
	group uint64
	kind  uint8
	size  int // of the payload; the caller must read the payload from muxConn.in and then call verify
}

// verify reads the checksum after a payload. sum is the computed one: rpc.SumOf, updated with the payload.
func (c *muxConn) verify(sum uint32) error {
	b, err := c.in.Peek(rpc.SumBytes)
	if err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(b) != sum {
		return errAltered
	}
	_, err = c.in.Discard(rpc.SumBytes)
	return err
}

// next reads the next RAFT frame up to its payload. It handles the PINGs and versions that come before the frame.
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
			if size-head < rpc.SumBytes {
				return incoming{}, rpc.Malformed("message", "%d bytes", size-head)
			}
			frame := incoming{corr: f.Corr, group: r.Group, kind: r.Kind, size: size - head - rpc.SumBytes}
			if frame.kind != rpc.KindVersion {
				return frame, nil
			}
			if err := c.receiveVersion(frame); err != nil {
				return incoming{}, err
			}
		case wire.OpPing, wire.OpPong:
			var p wire.Ping
			if err := p.Decode(b); err != nil {
				return incoming{}, err
			}
			c.in.Discard(size)
			c.handlePing(f.Op, p, f.Corr)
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
	return b, c.verify(rpc.AddSum(rpc.SumOf(f.corr, f.group, f.kind), b))
}

// send queues a message, and writes it as mode says. A failed write closes the connection.
//
// The only error is net.ErrClosed. The message was then not sent.
func (c *muxConn) send(m rpc.Message, corr uint32, mode rpc.SendMode) error {
	sum := rpc.AddSum(rpc.SumOf(corr, m.Group, m.Kind), m.Head)
	for _, b := range m.Body {
		sum = rpc.AddSum(sum, b)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.sendVersionLocked()
	m.Corr = corr
	if m.Size == 0 && !m.Entries {
		c.queueSmallLocked(m, corr, sum)
	} else {
		r := wire.Raft{Group: m.Group, Kind: m.Kind, Payload: m.Head}
		// The payload is not copied. head becomes the whole frame without the payload.
		m.Head = r.AppendTo(make([]byte, 0, wire.HeaderBytes+binary.MaxVarintLen64+1+len(m.Head)+rpc.SumBytes), corr)
		// Correct the frame's length, which counts all bytes after its own 4, to include the body and the checksum.
		binary.LittleEndian.PutUint32(m.Head, uint32(len(m.Head)+m.Size+rpc.SumBytes-4))
		// The checksum uses the rest of the memory of head.
		m.Body = append(m.Body, binary.LittleEndian.AppendUint32(m.Head[len(m.Head):], sum))
		if m.Size <= BulkBytes {
			c.ready = append(c.ready, m)
		} else {
			c.bulk = append(c.bulk, m)
		}
	}
	switch {
	case c.writing: // the goroutine that is writing sends this frame too
	case mode == rpc.SendGathered:
		c.writeSoonLocked()
	case c.busy():
		// More frames are about to follow, so let the writer goroutine send them all with one write.
		c.wakeWriterLocked()
	default:
		// Write from this goroutine if the mode allows it. The writer goroutine gets whatever is left in the queue.
		c.writing = true
		mayBlock := mode == rpc.SendNow && m.Size <= BulkBytes
		willNotBlock := mode == rpc.SendWithoutBlocking && len(c.small)+m.Size <= roomBytes && c.hasRoom()
		if mayBlock || willNotBlock {
			c.writeLocked()
		}
		c.wakeWriterLocked()
	}
	return nil
}

// queueSmallLocked queues a message without a body.
func (c *muxConn) queueSmallLocked(m rpc.Message, corr, sum uint32) {
	r := wire.Raft{Group: m.Group, Kind: m.Kind, Payload: m.Head}
	at := len(c.small)
	c.small = binary.LittleEndian.AppendUint32(r.AppendTo(c.small, corr), sum)
	binary.LittleEndian.PutUint32(c.small[at:], uint32(len(c.small)-at-4))
}

// withdraw removes a bulk frame from the queue, unless its write has begun.
func (c *muxConn) withdraw(corr uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bulk = slices.DeleteFunc(c.bulk, func(m rpc.Message) bool { return m.Corr == corr })
}

// writeSoonLocked makes another goroutine write the queue within GatherTime.
func (c *muxConn) writeSoonLocked() {
	if c.closed || c.writing || c.gatherRunning {
		return
	}
	c.gatherRunning = true
	if c.gather == nil {
		c.gather = time.AfterFunc(GatherTime, c.gathered)
	} else {
		c.gather.Reset(GatherTime)
	}
}

// gathered is called when GatherTime is over.
func (c *muxConn) gathered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gatherRunning = false
	if !c.writing {
		c.wakeWriterLocked()
	}
}

// wakeWriterLocked leaves what is queued to the writer goroutine. No other goroutine may be writing.
func (c *muxConn) wakeWriterLocked() {
	c.writing = c.queuedLocked()
	if c.writing {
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
func (c *muxConn) busy() bool { return c.appends.Load() > rpc.NearAppends }

func (c *muxConn) queuedLocked() bool { return !c.closed && len(c.small)+len(c.ready)+len(c.bulk) > 0 }

// writeLocked writes the queued messages, but at most one bulk frame, so that messages that are queued meanwhile wait
// for no more than that. It releases the lock while it writes.
func (c *muxConn) writeLocked() {
	small := c.small
	buffers := c.buffers[:0]
	if len(small) > 0 {
		buffers = append(buffers, small)
	}
	n := 0
	for size := 0; n < len(c.ready) && size < writeBytes; n++ {
		size += c.ready[n].Size
	}
	buffers = takeMessages(buffers, &c.ready, n)
	// A bulk frame must not overtake an earlier append of its group.
	goesFirst := func(m rpc.Message) bool { return m.Entries && m.Group == c.bulk[0].Group }
	if len(c.bulk) > 0 && !slices.ContainsFunc(c.ready, goesFirst) {
		buffers = takeMessages(buffers, &c.bulk, 1)
	}
	c.small = c.spare
	c.spare = nil
	c.wrote = true
	c.mu.Unlock()

	err := c.writeBuffers(buffers)
	clear(buffers)
	c.buffers = buffers

	c.mu.Lock()
	if cap(small) <= BulkBytes {
		c.spare = small[:0]
	}
	if err != nil {
		c.closeLocked()
	}
}

// writeBuffers writes the buffers with one write. A TCP connection can take several at once. Any other, such as one
// with TLS, would write each by itself, so they are copied together.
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
func takeMessages(buffers [][]byte, queue *[]rpc.Message, n int) [][]byte {
	for _, m := range (*queue)[:n] {
		buffers = append(append(buffers, m.Head), m.Body...)
		if m.Taken != nil {
			close(m.Taken)
		}
	}
	*queue = slices.Delete(*queue, 0, n)
	return buffers
}
