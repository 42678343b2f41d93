//go:build sim

package sim

import (
	"time"
	"unsafe"
)

// run/goedits.go defines these functions.

//go:linkname newProcess runtime.simNewProcess
func newProcess() unsafe.Pointer

//go:linkname enterProcess runtime.simEnter
func enterProcess(process unsafe.Pointer) (left unsafe.Pointer)

//go:linkname pauseProcess runtime.simPause
func pauseProcess(process unsafe.Pointer, paused bool)

// Threads are the goroutines and timers of one process.
type Threads struct{ process unsafe.Pointer }

// NewThreads returns a process that runs nothing yet.
func NewThreads() *Threads { return &Threads{newProcess()} }

// Go runs f in the process. The goroutines and timers that f starts belong to it too.
func (t *Threads) Go(f func()) {
	previous := enterProcess(t.process)
	defer enterProcess(previous)
	go f()
}

// Pause stops or continues the process. While it is paused, its kernel still accepts connections and moves bytes.
func (t *Threads) Pause(paused bool) { pauseProcess(t.process, paused) }

// kernelTimer starts a timer that belongs to no process, so that it fires even while a process is paused.
func kernelTimer(d time.Duration, f func()) *time.Timer {
	previous := enterProcess(nil)
	defer enterProcess(previous)
	return time.AfterFunc(d, f)
}
