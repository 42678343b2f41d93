package cli

import (
	"io"
	"sync"
)

// outputBytes is how many bytes may wait in an Output before Append blocks.
const outputBytes = 1 << 20

// Output is a buffered writer that writes on its own goroutine. While one write runs, it collects the bytes for the
// next. So bytes never wait for a timer, and under load the writes are large.
type Output struct {
	w      io.Writer
	Direct bool // Append does the write itself, and returns when the bytes are written

	mu     sync.Mutex
	work   sync.Cond // signalled when there are bytes to write, or at Close
	room   sync.Cond // signalled when buf was emptied, or a write has failed
	buf    []byte
	closed bool
	err    error
	ended  chan struct{}
}

// NewOutput returns an Output that writes to w. The caller must close it.
func NewOutput(w io.Writer) *Output {
	o := &Output{w: w, ended: make(chan struct{})}
	o.work.L = &o.mu
	o.room.L = &o.mu
	go o.run()
	return o
}

// run writes the buffer whenever it has bytes, until Close or an error. It alternates between two buffers.
func (o *Output) run() {
	defer close(o.ended)
	var taken []byte
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		for len(o.buf) == 0 && !o.closed {
			o.work.Wait()
		}
		if len(o.buf) == 0 || o.err != nil {
			return
		}
		taken, o.buf = o.buf, taken[:0]
		o.room.Signal()
		o.mu.Unlock()
		_, err := o.w.Write(taken)
		o.mu.Lock()
		o.err = err
		if err != nil {
			o.room.Signal()
		}
	}
}

// Append lets f append to the buffer. It blocks while the buffer is full, and returns the error of a failed write.
func (o *Output) Append(f func([]byte) []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.buf) >= outputBytes && o.err == nil {
		o.room.Wait()
	}
	o.buf = f(o.buf)
	if o.Direct {
		if o.err == nil {
			_, o.err = o.w.Write(o.buf)
		}
		o.buf = o.buf[:0]
	}
	if len(o.buf) > 0 {
		o.work.Signal()
	}
	return o.err
}

// Close writes the remaining bytes, and returns the error of a failed write.
func (o *Output) Close() error {
	o.mu.Lock()
	o.closed = true
	o.work.Signal()
	o.mu.Unlock()
	<-o.ended
	return o.err
}

// Failed returns the error of a failed write, or nil.
func (o *Output) Failed() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}
