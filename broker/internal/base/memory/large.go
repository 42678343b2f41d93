package memory

import (
	"errors"
	"sync"

	"github.com/tidewire/tidewire/storage"
)

// A read for a client takes these steps, so that many readers of large records stay within Memory.LargeOut:
//
//  1. It reads with the limit Allowing(0), which admits all ordinary entries.
//  2. If Needs finds a size in the error, it reserves that, and reads again with Allowing(size).
//  3. It keeps a reservation until the client has taken the bytes.

// LargeBytes is the size from which an entry or a frame counts in Memory.LargeOut.
const LargeBytes = storage.LargeEntry

// Allowing returns the largest entry that a read may load if it has reserved this many bytes; see
// storage.Reader.Largest.
func Allowing(reserved int) int { return max(reserved, LargeBytes) }

// Needs returns the size of the entry at which a limited read has stopped, or 0 for any other result.
func Needs(err error) int {
	if large, ok := errors.AsType[*storage.LargeError](err); ok {
		return large.Bytes
	}
	return 0
}

// frames is a pool of buffers for frames, each of up to LargeBytes. Without reuse, they would become garbage faster
// than the collector frees it.
var frames = sync.Pool{New: func() any { return new([]byte) }}

// Frame returns an empty buffer for a frame with records.
func Frame() []byte { return (*frames.Get().(*[]byte))[:0] }

// ReuseFrame takes back a buffer that nobody uses any more. It may be nil.
func ReuseFrame(b []byte) {
	if b != nil && cap(b) <= LargeBytes {
		frames.Put(&b)
	}
}
