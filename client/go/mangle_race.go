//go:build race

package client

// reuseBatches is false with the race detector. When syscall.Write reads a buffer, the detector learns of it
// only after the system call. By then the kernel may have sent the bytes, and their ack may have arrived.
const reuseBatches = false

// mangle overwrites bytes that must not be used any more.
func mangle(b []byte) {
	for i := range b {
		b[i] = 0xdb
	}
}
