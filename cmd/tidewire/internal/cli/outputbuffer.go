package cli

import (
	"io"
	"sync"
)

const outputBytes = 1 << 20

// Output writes appended bytes on its own goroutine. While one write runs, output collects the bytes of the next. So bytes never wait
// for a timer, and under load the writes are large.
type Output struct {
	w      io.Writer
	Direct bool // append writes by itself, and returns when the bytes are written

	mu     sync.Mutex
	work   sync.Cond // bytes to write, or closed
	room   sync.Cond // fewer than outputBytes wait
	buf    []byte
	closed bool
	err    error
	ended  chan struct{}
}

func NewOutput(w io.Writer) *Output {
	o := &Output{w: w, ended: make(chan struct{})}
	o.work.L, o.room.L = &o.mu, &o.mu
	go o.run()
	return o
}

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

// Append adds what f appends. It waits while too much is unwritten, and returns what a write failed with.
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

// Close writes what is left.
func (o *Output) Close() error {
	o.mu.Lock()
	o.closed = true
	o.work.Signal()
	o.mu.Unlock()
	<-o.ended
	return o.err
}

// Failed is what a write failed with, or nil.
func (o *Output) Failed() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}
