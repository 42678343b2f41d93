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
// Positions count the bytes of the call's DATA frames, without padding. These bytes are a series of gRPC requests, each
// with a prefix of a compression flag (1 byte) and a length (4 bytes):
//
//	| handled requests | waiting requests | prefix, body of the newest request |
//	                   ^ taken            ^ start          ^ arrived           ^ end
//
// A request above OrdinaryBytes gets no window by itself. It is announced on the channel large, and Call first finds
// memory for it, and then calls allowAnnounced.
type window struct {
	meter  *Meter
	stream uint32
	room   *memory.Account // is charged for the bytes by which size has grown

	mu           sync.Mutex
	size         int64
	gauge        link.Gauge // measures whether size limits the call
	granted      int64      // the client may send up to here
	grantedAt    time.Time
	arrived      int64 // the node has read up to here
	taken        int64 // the handler has the requests up to here
	handlerWaits bool  // the handler waits for the next request

	start, end   int64             // positions of the newest request whose prefix has arrived
	prefix       [prefixBytes]byte // collects the bytes of the next prefix
	large        chan announced    // gets a request above OrdinaryBytes that the handler waits for; has room for one
	announcedEnd int64             // the end of the last request that was sent to large
}

// announced is a request whose prefix has arrived.
type announced struct {
	size       int
	compressed bool
}

// signOfLifeAfter is how long a request may be arriving before the node sends a window update as a sign of life. On a
// slow link, the client's keepalive ping arrives only after the request.
const signOfLifeAfter = time.Second

// noteArrived follows the bytes of the requests as they arrive, and finds the length prefix of each.
func (w *window) noteArrived(b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(b) > 0 {
		n := int(min(int64(len(b)), w.end-w.arrived)) // bytes of the current request's body, which are skipped
		if n <= 0 {                                   // the body is complete, so b continues with the next prefix
			n = copy(w.prefix[w.arrived-w.end:], b)
		}
		b = b[n:]
		w.arrived += int64(n)
		if w.arrived == w.end+prefixBytes { // the prefix is complete
			w.start = w.end
			w.end = w.arrived + int64(binary.BigEndian.Uint32(w.prefix[1:]))
		}
	}
	w.renewLocked()
	if w.handlerWaits && time.Since(w.grantedAt) >= signOfLifeAfter {
		w.grantLocked(w.granted + 1) // the smallest possible window update
	}
}

// position returns how many bytes have arrived.
func (w *window) position() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.arrived
}

// progress returns how many bytes have arrived, and the end of the last large request that the handler has waited for.
func (w *window) progress() (arrived, announced int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.arrived, w.announcedEnd
}

// noteHandlerWaits notes that the handler waits for a request.
func (w *window) noteHandlerWaits() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handlerWaits = true
	w.renewLocked()
}

// noteTaken notes that the handler has received a request of this size, and grows the window if it limits the call.
func (w *window) noteTaken(bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.taken += bytes
	w.handlerWaits = false
	select {
	case <-w.large: // drop an unread announcement: the request has fit into the window
	default:
	}
	roundTrip := time.Duration(w.meter.roundTrip.Load())
	if w.gauge.Limits(bytes, w.size, roundTrip) && w.room.TakeSpare(w.size) {
		w.size *= 2
	}
	w.renewLocked()
}

// allowAnnounced lets the client send the rest of the request that was announced.
func (w *window) allowAnnounced() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.announcedEnd > w.granted {
		w.grantLocked(w.announcedEnd + w.size)
	}
}

// renewLocked announces a large request that the handler waits for, or grants the client more bytes if it needs them.
func (w *window) renewLocked() {
	awaited := w.handlerWaits && w.start == w.taken // the handler waits for the newest request
	size := int(w.end - w.start - prefixBytes)
	switch {
	case awaited && size > OrdinaryBytes && w.announcedEnd < w.end:
		// The large request is not announced yet. It gets no window until Call has found its memory.
		w.announcedEnd = w.end
		w.large <- announced{size: size, compressed: w.prefix[0] != 0}
	case awaited && w.end > w.granted && size <= OrdinaryBytes:
		// The request is larger than the window. gRPC hands over only complete requests, so without this grant the
		// handler and the client would wait for each other.
		w.grantLocked(w.end + w.size)
	case w.taken+w.size-w.granted > w.size/4: // refill the window once a quarter of it is used up
		w.grantLocked(w.taken + w.size)
	}
}

func (w *window) grantLocked(upTo int64) {
	w.meter.grant(w.stream, upTo-w.granted)
	w.granted = upTo
	w.grantedAt = time.Now()
}
