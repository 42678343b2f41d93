package client

import (
	"math/bits"
	"sync"
)

// buffer is pooled memory for a frame that must outlive the connection's read buffer.
type buffer struct {
	b     []byte
	class int8 // index in pools; -1: it is in no pool
}

// The buffers of class c have up to 1<<c bytes.
const (
	minClass = 9  // 512 bytes
	maxClass = 21 // 2 MiB, above all frames without a large batch
)

var pools [maxClass + 1]sync.Pool

// getBuffer returns a buffer with len(b) == n.
func getBuffer(n int) *buffer {
	class := max(minClass, bits.Len(uint(n-1)))
	if class > maxClass {
		return &buffer{b: make([]byte, n), class: -1}
	}
	if buf, ok := pools[class].Get().(*buffer); ok && cap(buf.b) >= n {
		buf.b = buf.b[:n]
		return buf
	}
	// Round up to a sixteenth of the class, not to its full size: an application that keeps a record keeps the buffer.
	step := 1 << (class - 4)
	return &buffer{b: make([]byte, n, (n+step-1)&^(step-1)), class: int8(class)}
}

// free returns the buffer to its pool. Builds with the race detector overwrite it, so that tests notice code that still
// uses it.
func (b *buffer) free() {
	if b == nil || b.class < 0 {
		return
	}
	mangle(b.b)
	pools[b.class].Put(b)
}
