package h2flow

import (
	"bufio"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
)

// Meter is a connection that counts what gRPC keeps for each of its calls. gRPC tells neither how much of a request has
// arrived, nor when an answer has left. So the meter looks at the header of each frame of HTTP/2 (RFC 9113, 4.1), in
// both directions:
//
//	0        3      4       5        9
//	+--------+------+-------+--------+--- ... ---+
//	| Length | Type | Flags | Stream | Payload   |
//	+--------+------+-------+--------+--- ... ---+
//
// One goroutine at a time reads, and one writes.
type Meter struct {
	*calls.Conn
	state, transit *memory.Account

	in                *bufio.Reader
	inLeft            int    // bytes of the present frame that gRPC has not read
	lastHeadersStream uint32 // the stream of the last HEADERS that gRPC has read

	inData, inPadding int     // the frame ends with so many bytes of requests, and then padding
	inWindow          *window // gets these requests

	out output

	settingsSent atomic.Pointer[time.Time] // when the node sent its SETTINGS
	roundTrip    atomic.Int64              // the time until the client acknowledged them

	mu       sync.Mutex        // guards the fields below
	calls    map[uint32]*Call  // by stream
	grants   map[uint32]uint32 // by stream: window updates that are not sent yet
	granting bool              // a write will take them
}

const (
	prefaceBytes = 24 // before the client's first frame
	headerBytes  = 9

	frameData         = 0x0
	frameHeaders      = 0x1
	frameReset        = 0x3
	frameSettings     = 0x4
	frameWindowUpdate = 0x8
	frameContinuation = 0x9

	flagEndStream  = 0x1
	flagAck        = 0x1
	flagEndHeaders = 0x4
	flagPadded     = 0x8

	// unusedStream belongs to no call, as those have odd numbers.
	unusedStream = 2
)

// NewMeter wraps a connection from which nothing was read yet.
func NewMeter(c net.Conn, m *memory.Memory) *Meter {
	return &Meter{
		Conn:    &calls.Conn{Conn: c, Protocol: roster.GRPC},
		state:   m.State.Open(),
		transit: m.Transit.Open(),
		in:      bufio.NewReaderSize(c, readBuffer),
		inLeft:  prefaceBytes,
		calls:   make(map[uint32]*Call),
		grants:  make(map[uint32]uint32),
	}
}

// parseHeader decodes the header of an HTTP/2 frame.
func parseHeader(h []byte) (length int, kind, flags byte, stream uint32) {
	length = int(binary.BigEndian.Uint32(h) >> 8)
	stream = binary.BigEndian.Uint32(h[5:]) &^ (1 << 31)
	return length, h[3], h[4], stream
}

// Read passes bytes to gRPC, never of more than one frame. So when gRPC begins a call, m.lastHeadersStream is
// that call's stream.
func (m *Meter) Read(b []byte) (int, error) {
	if m.inLeft == 0 {
		if err := m.nextFrame(); err != nil {
			return 0, err
		}
	}
	n, err := m.in.Read(b[:min(len(b), m.inLeft)])
	// Of the n bytes that were read, b[from:to] are request data. They follow the frame's header, and end where its
	// padding begins.
	end := m.inLeft - m.inPadding
	if from, to := max(0, end-m.inData), min(n, end); from < to {
		m.inWindow.noteArrived(b[from:to])
	}
	m.inLeft -= n
	return n, err
}

// nextFrame peeks at the header of the next frame, and accounts for the frame before gRPC reads it.
func (m *Meter) nextFrame() error {
	h, err := m.in.Peek(headerBytes)
	if err != nil {
		return err
	}
	length, kind, flags, stream := parseHeader(h)
	m.inData = 0
	m.inPadding = 0
	m.inWindow = nil
	switch kind {
	case frameSettings:
		if at := m.settingsSent.Load(); at != nil && flags&flagAck != 0 {
			m.roundTrip.CompareAndSwap(0, int64(time.Since(*at)))
		}
	case frameHeaders:
		m.lastHeadersStream = stream
	case frameReset:
		m.end(stream)
	case frameData:
		data := length
		if flags&flagPadded != 0 && length > 0 {
			h, err = m.in.Peek(headerBytes + 1)
			if err != nil {
				return err
			}
			data = max(0, length-1-int(h[headerBytes]))
		}
		if c := m.call(stream); c != nil && !c.chargeFrame(data) {
			// There is no memory for the data. Change the frame's stream, so that gRPC drops it. gRPC still has to read
			// the frame, or the connection's flow-control window would shrink for good.
			binary.BigEndian.PutUint32(h[5:], unusedStream)
		} else if c != nil {
			m.inData = data
			m.inWindow = &c.window
			if data < length {
				m.inPadding = length - data - 1
				// Padding uses up the client's window, but the window's positions do not count it. So it is granted
				// back at once.
				m.grant(stream, int64(length-data))
			}
		}
	}
	m.inLeft = headerBytes + length
	return nil
}

// Close closes the connection, and releases the memory of its calls.
func (m *Meter) Close() error {
	m.Ended()
	m.mu.Lock()
	for _, c := range m.calls {
		c.transit.Close() // it may have memory for a large message, beside that of the connection
	}
	m.mu.Unlock()
	m.state.Close()
	m.transit.Close()
	return m.Conn.Close()
}

// Begin counts the call whose HEADERS gRPC has just read, if there is room for it. The memory
// of the connection counts for the client of its last call.
func (m *Meter) Begin(client string, header metadata.MD) (*Call, error) {
	bytes := sizeOfCall(header)
	c := &Call{state: m.state.For(client).Part(), transit: m.transit.For(client).Part(), refused: make(chan struct{})}
	c.window = window{
		meter:     m,
		stream:    m.lastHeadersStream,
		room:      c.state,
		size:      streamWindow,
		granted:   streamWindow,
		grantedAt: time.Now(),
		large:     make(chan announced, 1),
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.calls) < freeCalls {
		c.state.Add(bytes)
	} else if err := c.state.Take(bytes); err != nil {
		return nil, err
	}
	m.calls[m.lastHeadersStream] = c
	m.reportIdleLocked()
	return c, nil
}

// call returns the call of a stream, or nil.
func (m *Meter) call(stream uint32) *Call {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls[stream]
}

// end forgets the call of a stream, and releases its memory.
func (m *Meter) end(stream uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.calls[stream]; c != nil {
		delete(m.calls, stream)
		delete(m.grants, stream)
		c.state.Close()
		c.transit.Close()
		m.reportIdleLocked()
	}
}

// reportIdleLocked tells the underlying connection whether it has no calls.
func (m *Meter) reportIdleLocked() {
	if c, ok := m.Conn.Conn.(interface{ SetIdle(bool) }); ok && len(m.calls) <= 1 {
		c.SetIdle(len(m.calls) == 0)
	}
}
