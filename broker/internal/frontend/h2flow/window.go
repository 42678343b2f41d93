package h2flow

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/internal/network/link"
)

// window is the HTTP/2 flow control of the requests of one call. gRPC has one window size for all calls, and cannot ask
// for memory before it grants more. So gRPC gets a window that never limits, and the client gets this one. It starts at
// streamWindow, and doubles while the round trip limits the call and the node has memory to spare.
//
// Positions count the bytes of the call's DATA frames, without padding.
type window struct {
	meter  *Meter
	stream uint32
	room   *memory.Account // has the bytes by which size has grown

	mu        sync.Mutex
	size      int64
	gauge     link.Gauge
	granted   int64 // the client may send up to here
	grantedAt time.Time
	arrived   int64
	taken     int64 // the handler has the requests up to here
	wanted    bool  // the handler waits for the next request

	start, end   int64 // of the last request whose prefix has arrived
	prefix       [prefixBytes]byte
	large        chan announced // gets a request above OrdinaryBytes that the handler waits for; has room for one
	announcedEnd int64          // the end of the last request that was sent to large
}

// announced is a request whose prefix has arrived.
type announced struct {
	size       int
	compressed bool
}

// reassureAfter is how long a request may be arriving before the node sends a window update as a sign of life. On a
// slow link, the client's keepalive ping arrives only after the request.
const reassureAfter = time.Second

// read follows the bytes of the requests as they arrive, and finds the length prefix of each.
func (w *window) read(b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(b) > 0 {
		n := int(min(int64(len(b)), w.end-w.arrived))
		if n <= 0 {
			n = copy(w.prefix[w.arrived-w.end:], b)
		}
		b = b[n:]
		w.arrived += int64(n)
		if w.arrived == w.end+prefixBytes {
			w.start = w.end
			w.end = w.arrived + int64(binary.BigEndian.Uint32(w.prefix[1:]))
		}
	}
	w.renewLocked()
	if w.wanted && time.Since(w.grantedAt) >= reassureAfter {
		w.grantLocked(w.granted + 1)
	}
}

// position returns how many bytes have arrived.
func (w *window) position() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.arrived
}

// progress returns position, and the end of the last large request that the handler has waited for.
func (w *window) progress() (arrived, announced int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.arrived, w.announcedEnd
}

// want notes that the handler waits for a request.
func (w *window) want() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.wanted = true
	w.renewLocked()
}

// took notes that the handler has a request of so many bytes.
func (w *window) took(bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.taken += bytes
	w.wanted = false
	select {
	case <-w.large: // the window had room for all of it
	default:
	}
	if w.gauge.Limits(bytes, w.size, time.Duration(w.meter.roundTrip.Load())) && w.room.TakeSpare(w.size) {
		w.size *= 2
	}
	w.renewLocked()
}

// allow lets the client send the rest of the request that was announced.
func (w *window) allow() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.announcedEnd > w.granted {
		w.grantLocked(w.announcedEnd + w.size)
	}
}

// renewLocked announces a large request that the handler waits for, or grants the client more bytes if it needs them.
func (w *window) renewLocked() {
	next := w.wanted && w.start == w.taken
	size := int(w.end - w.start - prefixBytes)
	switch {
	case next && size > OrdinaryBytes && w.announcedEnd < w.end:
		w.announcedEnd = w.end
		w.large <- announced{size: size, compressed: w.prefix[0] != 0}
	case next && w.end > w.granted && size <= OrdinaryBytes:
		w.grantLocked(w.end + w.size) // a request may be larger than the window
	case w.taken+w.size-w.granted > w.size/4:
		w.grantLocked(w.taken + w.size)
	}
}

func (w *window) grantLocked(upTo int64) {
	w.meter.grant(w.stream, upTo-w.granted)
	w.granted = upTo
	w.grantedAt = time.Now()
}
