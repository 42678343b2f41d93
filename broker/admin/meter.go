package admin

import (
	"bufio"
	"encoding/binary"
	"net"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/quota"
)

// meter is a connection that counts what gRPC keeps for each of its calls. gRPC tells neither how much of a request has arrived, nor when
// an answer has left. So the meter looks at the header of each frame of HTTP/2 (RFC 9113, 4.1), in both directions:
//
//	0        3      4       5        9
//	+--------+------+-------+--------+--- ... ---+
//	| Length | Type | Flags | Stream | Payload   |
//	+--------+------+-------+--------+--- ... ---+
//
// One goroutine at a time reads, and one writes.
type meter struct {
	net.Conn
	state, transit *quota.Account
	clients        logClients

	in      *bufio.Reader
	inLeft  int    // bytes of the present frame that gRPC has not read
	opening uint32 // the stream of the last HEADERS that gRPC has read

	outHeader []byte // the beginning of a header whose rest comes with the next write
	outLeft   int    // bytes of the present payload that gRPC has not written

	mu    sync.Mutex       // guards calls
	calls map[uint32]*call // by stream
}

const (
	prefaceBytes = 24 // before the client's first frame
	headerBytes  = 9

	frameData    = 0x0
	frameHeaders = 0x1
	frameReset   = 0x3

	flagEndStream = 0x1
	flagPadded    = 0x8

	// unusedStream belongs to no call, as those have odd numbers.
	unusedStream = 2
)

func newMeter(c net.Conn, m *quota.Memory) *meter {
	return &meter{Conn: c, state: m.State.Open(), transit: m.Transit.Open(), in: bufio.NewReaderSize(c, readBuffer), inLeft: prefaceBytes,
		calls: make(map[uint32]*call)}
}

func parseHeader(h []byte) (length int, kind, flags byte, stream uint32) {
	return int(binary.BigEndian.Uint32(h) >> 8), h[3], h[4], binary.BigEndian.Uint32(h[5:]) &^ (1 << 31)
}

// Read returns bytes of one frame only. So opening is the stream of the call that gRPC begins.
func (m *meter) Read(b []byte) (int, error) {
	if m.inLeft == 0 {
		if err := m.nextFrame(); err != nil {
			return 0, err
		}
	}
	n, err := m.in.Read(b[:min(len(b), m.inLeft)])
	m.inLeft -= n
	return n, err
}

func (m *meter) nextFrame() error {
	h, err := m.in.Peek(headerBytes)
	if err != nil {
		return err
	}
	length, kind, flags, stream := parseHeader(h)
	switch kind {
	case frameHeaders:
		m.opening = stream
	case frameReset:
		m.end(stream)
	case frameData:
		data := length
		if flags&flagPadded != 0 && length > 0 {
			if h, err = m.in.Peek(headerBytes + 1); err != nil {
				return err
			}
			data = max(0, length-1-int(h[headerBytes]))
		}
		if c := m.call(stream); c != nil && !c.arrives(data) {
			// gRPC drops data of an unknown stream. It has to see them, or the connection would lose its window.
			binary.BigEndian.PutUint32(h[5:], unusedStream)
		}
	}
	m.inLeft = headerBytes + length
	return nil
}

func (m *meter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		payload := min(len(rest), m.outLeft)
		rest, m.outLeft = rest[payload:], m.outLeft-payload
		header := min(len(rest), headerBytes-len(m.outHeader))
		m.outHeader, rest = append(m.outHeader, rest[:header]...), rest[header:]
		if len(m.outHeader) < headerBytes {
			break
		}
		length, kind, flags, stream := parseHeader(m.outHeader)
		m.outHeader, m.outLeft = m.outHeader[:0], length
		if kind == frameReset || kind == frameHeaders && flags&flagEndStream != 0 {
			m.end(stream)
		} else if c := m.call(stream); c != nil && kind == frameData {
			c.transit.Add(-int64(length))
		}
	}
	return m.Conn.Write(b)
}

// Close also gives back what the calls have.
func (m *meter) Close() error {
	m.clients.close()
	m.state.Close()
	m.transit.Close()
	return m.Conn.Close()
}

// begin counts the call whose HEADERS gRPC has just read, if there is room for so many bytes.
func (m *meter) begin(bytes int64) (*call, error) {
	c := &call{state: m.state.Part(), transit: m.transit.Part(), refused: make(chan struct{})}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.calls) < freeCalls {
		c.state.Add(bytes)
	} else if err := c.state.Take(bytes); err != nil {
		return nil, err
	}
	m.calls[m.opening] = c
	return c, nil
}

// call returns the call of a stream, or nil.
func (m *meter) call(stream uint32) *call {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls[stream]
}

func (m *meter) end(stream uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.calls[stream]; c != nil {
		delete(m.calls, stream)
		c.state.Close()
		c.transit.Close()
	}
}
