//go:build !unix || race

package client

// canTryWrite is false: without a non-blocking write, only the writer goroutine of an outbox writes.
const canTryWrite = false

func tryWrite(uintptr, []byte) (int, error) { panic("client: no tryWrite on this system") }
