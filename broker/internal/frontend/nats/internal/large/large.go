// Package large keeps large messages within the memory of a node.
//
// A large message has one buffer, which all its recipients share. A Hold counts the buffer in a memory.Line, which is a
// memory budget with a queue of waiters. The code that allocates the buffer first gets a Hold:
//
//	a client publishes                 Pool.Await, in the line LargeTransit
//	a request reads a record           Pool.Read, in the line LargeOut
//	a consumer or tail reads a record  Turn.Read, in the line LargeOut
//	a request only inspects a record   Pool.Look, one at a time
//	another node sends a message       Pool.AwaitForPeer
package large

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

// readCopies is how often a record is in memory during a read: in its entry, and as a message.
const readCopies = 2

// Pool hands out the memory of one line. It is safe for concurrent use.
type Pool struct {
	line   *memory.Line
	peers  *memory.Line
	lookMu sync.Mutex // held while Look has a large record
}

// NewPool returns the pool of a line.
func NewPool(line *memory.Line) *Pool { return &Pool{line: line, peers: line.Half()} }

// Await waits for memory until ctx ends. Error: *memory.FullError.
func (p *Pool) Await(ctx context.Context, bytes int) (*Hold, error) {
	r, err := p.line.Await(ctx, bytes)
	if err != nil {
		return nil, err
	}
	return p.hold(r), nil
}

// AwaitForPeer is Await for a message from another node. That node holds memory until this one has read the message. If
// two nodes waited in their own lines, they could wait for each other. So such messages have a queue of their own, and
// may exceed the line by half.
func (p *Pool) AwaitForPeer(ctx context.Context, bytes int) (*Hold, error) {
	turn, err := p.peers.Await(ctx, bytes)
	if err != nil {
		return nil, err
	}
	h := p.Force(bytes)
	h.peerReservation = turn
	return h, nil
}

// Force counts the bytes at once, even if that exceeds the line's limit.
func (p *Pool) Force(bytes int) *Hold { return p.hold(p.line.Hold(bytes)) }

// Read calls read without a Hold. If the error says that the record is large (memory.Needs), Read waits for the memory
// and calls read again with it. The result is nil for an ordinary record, and after an error.
func (p *Pool) Read(ctx context.Context, read func(*Hold) error) (h *Hold, err error) {
	err = read(nil)
	for memory.Needs(err) > 0 {
		h.Release()
		need := memory.Needs(err)
		if h, err = p.Await(ctx, readCopies*need); err != nil {
			return nil, err
		}
		h.entry = need
		err = read(h)
	}
	return h.releaseOnError(err)
}

// Look reads a record for a caller that keeps none of its bytes. entry is the size of the log entry that read may load.
// Look does not queue in the line, where slow clients may be ahead of it. Instead only one large Look runs at a time.
func (p *Pool) Look(read func(entry int) error) error {
	err := read(0)
	for need := memory.Needs(err); need > 0; need = memory.Needs(err) {
		err = p.lookAlone(need, read)
	}
	return err
}

func (p *Pool) lookAlone(entry int, read func(int) error) error {
	p.lookMu.Lock()
	defer p.lookMu.Unlock()
	defer p.line.Hold(entry).Release()
	return read(entry)
}

func (p *Pool) hold(r *memory.Reservation) *Hold {
	h := &Hold{pool: p, memory: r}
	h.users.Store(1)
	return h
}

// Hold is the memory of one message. Nobody changes the bytes of the message while it has users. A nil Hold stands for
// an ordinary message, and its methods do nothing.
type Hold struct {
	pool            *Pool
	memory          *memory.Reservation
	peerReservation *memory.Reservation // in Pool.peers
	entry           int
	users           atomic.Int32
}

// Entry returns the size of the entry that a read may load.
func (h *Hold) Entry() int {
	if h == nil {
		return 0
	}
	return h.entry
}

// Share adds a user, and returns h. Only a user may call it.
func (h *Hold) Share() *Hold {
	if h != nil {
		h.users.Add(1)
	}
	return h
}

// Release removes a user. The last one gives the memory back.
func (h *Hold) Release() {
	if h != nil && h.users.Add(-1) == 0 {
		h.memory.Release()
		h.peerReservation.Release()
	}
}

// Resize changes the number of bytes that h counts, without waiting: they are in use already. Only one user may call it.
func (h *Hold) Resize(bytes int) {
	if h != nil {
		before := h.memory
		h.memory = h.pool.line.Hold(bytes)
		before.Release()
	}
}

// Blocks reports whether others wait for the memory.
func (h *Hold) Blocks() bool { return h != nil && (h.pool.line.Crowded() || h.pool.peers.Crowded()) }

func (h *Hold) releaseOnError(err error) (*Hold, error) {
	if err != nil {
		h.Release()
		return nil, err
	}
	return h, nil
}

// ErrWaits says that a Turn has no memory yet.
var ErrWaits = errors.New("the read waits for memory")

// Turn is a place in the queue for memory, for a goroutine that must not block. Only that goroutine uses it.
type Turn struct {
	Pool *Pool
	Wake func() // is called when the memory is there; it must not block

	reservation *Hold        // granted or not; nil: none
	granted     *atomic.Bool // the reservation has its memory
	needed      bool         // a read has needed memory since the last call of ReleaseUnused
}

// Read is Pool.Read, but returns ErrWaits instead of waiting. The caller tries again after Wake.
func (t *Turn) Read(read func(*Hold) error) (*Hold, error) {
	err := read(nil)
	for need := memory.Needs(err); need > 0; need = memory.Needs(err) {
		t.needed = true
		if t.reservation.Entry() < need {
			// There is no reservation, or it is too small for this entry. The Turn queues again with the new size.
			t.Close()
			granted := new(atomic.Bool)
			t.reservation = t.Pool.hold(t.Pool.line.Reserve(readCopies*need, func() {
				granted.Store(true)
				t.Wake()
			}))
			t.reservation.entry = need
			t.granted = granted
		}
		if !t.granted.Load() {
			return nil, ErrWaits
		}
		h := t.reservation
		t.reservation = nil
		err = read(h)
		if memory.Needs(err) == 0 {
			return h.releaseOnError(err)
		}
		// The read has met an even larger entry, and needs a new reservation.
		h.Release()
	}
	return nil, err
}

// Waits reports whether a read since the last call of ReleaseUnused still needs memory.
func (t *Turn) Waits() bool { return t.needed && t.reservation != nil }

// ReleaseUnused gives back granted memory that no read has wanted since the last call. Call it before the goroutine
// sleeps. A reservation that still waits keeps its place in the line. Without that, a client whose pull requests expire
// quickly would start at the end each time, and never get its turn.
func (t *Turn) ReleaseUnused() {
	if t.reservation != nil && !t.needed && t.granted.Load() {
		t.Close()
	}
	t.needed = false
}

// Close leaves the line.
func (t *Turn) Close() {
	t.reservation.Release()
	t.reservation = nil
}
