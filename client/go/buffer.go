package client

import (
	"math/bits"
	"sync"
)

// buffer holds the bytes of one frame that are needed longer than the read buffer keeps them.
type buffer struct {
	b     []byte
	class int8 // index in pools; -1: it is in no pool
}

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
	step := 1 << (class - 4) // not the full size of the class, because an application that keeps records keeps the whole buffer
	return &buffer{b: make([]byte, n, (n+step-1)&^(step-1)), class: int8(class)}
}

// free returns the buffer to its pool. Builds with the race detector overwrite it, so that tests notice code that still uses it.
func (b *buffer) free() {
	if b == nil || b.class < 0 {
		return
	}
	mangle(b.b)
	pools[b.class].Put(b)
}
