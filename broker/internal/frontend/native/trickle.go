package native

import (
	"io"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

// trickleBytes is the most bytes of one write to the socket.
const trickleBytes = 256 << 10

// trickleQueue holds a large frame and all output after it, and writes them to the socket in pieces. Given the whole
// frame, gnet would copy what the socket does not accept at once into memory that no budget counts.
//
// The zero value is empty. It is not safe for concurrent use.
type trickleQueue struct {
	parts []tricklePart
	bytes int
	large int // the part of bytes that is in large frames
}

// tricklePart is one large frame, or a run of small frames.
type tricklePart struct {
	rest   []byte
	memory *memory.Reservation // nil: small frames, in a buffer of the queue
}

// len returns how many bytes wait.
func (q *trickleQueue) len() int { return q.bytes }

// largeLen returns how many of the waiting bytes are in large frames.
func (q *trickleQueue) largeLen() int { return q.large }

// appendLarge takes ownership of the large frame b and of the reservation that counts it.
func (q *trickleQueue) appendLarge(b []byte, r *memory.Reservation) {
	q.parts = append(q.parts, tricklePart{rest: b, memory: r})
	q.bytes += len(b)
	q.large += len(b)
}

// append copies b.
func (q *trickleQueue) append(b []byte) {
	if len(b) == 0 {
		return
	}
	if n := len(q.parts); n == 0 || q.parts[n-1].memory != nil {
		q.parts = append(q.parts, tricklePart{})
	}
	last := &q.parts[len(q.parts)-1]
	last.rest = append(last.rest, b...)
	q.bytes += len(b)
}

// writePiece writes the next piece, and returns the result of the write. A write that fails may close the session,
// which calls clear.
func (q *trickleQueue) writePiece(w io.Writer) (int, error) {
	p := &q.parts[0]
	piece := p.rest[:min(len(p.rest), trickleBytes)]
	p.rest = p.rest[len(piece):]
	q.bytes -= len(piece)
	if p.memory != nil {
		q.large -= len(piece)
	}
	if len(p.rest) == 0 {
		// The piece still refers to the frame, so the reservation is released only after the write.
		defer p.memory.Release()
		q.parts = slices.Delete(q.parts, 0, 1)
	}
	return w.Write(piece)
}

// clear drops all output.
func (q *trickleQueue) clear() {
	for _, p := range q.parts {
		p.memory.Release()
	}
	*q = trickleQueue{}
}
