package large

import (
	"io"
	"sync/atomic"
)

// piece is the unit in which Receive reports progress. A sender has to deliver each piece within a timeout.
const piece = 64 << 10

// Upload is the large message that a connection receives. One goroutine reads; any may ask for the state.
type Upload struct {
	queued atomic.Bool
	hold   atomic.Pointer[Hold]
}

// Await calls wait, which waits for memory; meanwhile Queued reports true. The upload keeps the Hold until End.
func (u *Upload) Await(wait func() (*Hold, error)) error {
	u.queued.Store(true)
	defer u.queued.Store(false)
	h, err := wait()
	u.hold.Store(h)
	return err
}

// Queued reports whether the node waits for memory, and so reads nothing from the connection.
func (u *Upload) Queued() bool { return u.queued.Load() }

// Hold returns the memory of the message that is being read or served, or nil.
func (u *Upload) Hold() *Hold { return u.hold.Load() }

// End releases the Hold.
func (u *Upload) End() { u.hold.Swap(nil).Release() }

// Receive reads the rest of an operation of size bytes, whose first bytes have already arrived. With keep, it returns the
// complete operation in a new buffer; otherwise it discards the bytes. After each read it calls progressed, whose
// argument says whether the read has completed another piece.
func Receive(from io.Reader, first []byte, size int, keep bool, progressed func(completedPiece bool)) ([]byte, error) {
	var all, ignored []byte
	if keep {
		all = make([]byte, size)
		copy(all, first)
	} else {
		ignored = make([]byte, 4<<10)
	}
	for have := len(first); have < size; {
		into := ignored[:min(len(ignored), size-have)]
		if keep {
			into = all[have:]
		}
		n, err := from.Read(into)
		if err != nil && have+n < size {
			return nil, err
		}
		progressed((have+n)/piece > have/piece)
		have += n
	}
	return all, nil
}
