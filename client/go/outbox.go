package client

import (
	"context"
	"io"
	"net"
	"sync"
	"syscall"
)

const (
	// The outbox copies frames of up to smallFrame bytes together, because the copy costs less than one more slice in a
	// writev.
	smallFrame   = 4 << 10
	scratchBytes = 64 << 10
)

// outbox is the write side of a connection. Many goroutines add frames. At most one
// goroutine at a time writes, and it writes everything in the queue with one system call.
//
// After adding a frame, a goroutine calls writeNow or writeSoon. writeNow writes in the calling goroutine, unless it would
// have to wait. writeSoon leaves this to the writer goroutine, which also takes the frames that are added meanwhile.
//
// The outbox uses the slices until they are written. So a batch must not change until its answer comes, which is always
// later.
type outbox struct {
	nc     net.Conn
	raw    syscall.RawConn // nil if nc is not a plain socket; the writer goroutine then writes everything
	vector io.Writer       // for net.Buffers.WriteTo: nc if it is a plain socket, which uses writev; otherwise a wrapper
	secure *secureConn     // nc, if it uses TLS

	mu      sync.Mutex
	queue   [][]byte
	bytes   int  // of the frames in queue
	writing bool // a goroutine writes or is about to; it checks queue again before it stops
	closed  bool
	written chan struct{} // the writer goroutine closes it after it has written what is queued; nil: nobody waits
	wake    chan struct{} // tells the writer goroutine to write; sent by the goroutine that set writing

	writeNowMu sync.Mutex // held while writeNow writes; stop waits for it

	// Used only by the goroutine that writes.
	taken     [][]byte
	unwritten []byte // what writeNow could not write
	scratch   []byte
	slices    net.Buffers
	try       func(fd uintptr) bool // writes tryFrom once, and stores the result in tryN and tryErr
	tryFrom   []byte
	tryN      int
	tryErr    error
}

func (o *outbox) init(nc net.Conn) {
	o.nc = nc
	o.wake = make(chan struct{}, 1)
	o.vector = struct{ io.Writer }{nc}
	o.secure, _ = nc.(*secureConn)
	var socket syscall.Conn
	switch nc := nc.(type) { // no other types: one that embeds a socket may have its own Write, which raw would bypass
	case *net.TCPConn:
		socket = nc
		o.vector = nc
	case *net.UnixConn:
		socket = nc
		o.vector = nc
	}
	if socket != nil && canTryWrite {
		if raw, err := socket.SyscallConn(); err == nil {
			o.raw = raw
			o.try = func(fd uintptr) bool {
				o.tryN, o.tryErr = tryWrite(fd, o.tryFrom)
				return true
			}
		}
	}
}

// add queues one frame.
func (o *outbox) add(frame []byte) {
	o.mu.Lock()
	if !o.closed {
		o.queue = append(o.queue, frame)
		o.bytes += len(frame)
	}
	o.mu.Unlock()
}

// writeSoon makes the writer goroutine write the queue.
func (o *outbox) writeSoon() {
	o.mu.Lock()
	if !o.writing && len(o.queue) > 0 {
		o.writing = true
		o.wake <- struct{}{} // never blocks: only the goroutine that sets writing sends
	}
	o.mu.Unlock()
}

// writeNow writes as much of the queue as the socket takes at once,
// and leaves the rest to the writer goroutine. It does not block.
func (o *outbox) writeNow() {
	o.mu.Lock()
	if o.writing || len(o.queue) == 0 {
		o.mu.Unlock()
		return
	}
	o.writing = true
	exceedsScratch := len(o.queue) > 1 && o.bytes > scratchBytes
	if o.raw == nil || exceedsScratch {
		// Only a single, nonblocking write to a plain socket is possible here. Leave everything else to the writer
		// goroutine.
		o.wake <- struct{}{}
		o.mu.Unlock()
		return
	}
	o.writeNowMu.Lock()
	o.takeLocked()
	o.mu.Unlock()

	from := o.taken[0]
	if len(o.taken) > 1 {
		o.scratch = o.scratch[:0]
		for _, f := range o.taken {
			o.scratch = append(o.scratch, f...)
		}
		from = o.scratch
	}
	o.tryFrom = from
	o.tryN = 0
	o.tryErr = nil
	err := o.raw.Write(o.try)
	if err == nil && o.tryErr == nil {
		o.unwritten = from[o.tryN:]
	} else {
		o.unwritten = from // the writer goroutine will meet the same error, and report it
	}
	o.tryFrom = nil
	clear(o.taken)
	o.writeNowMu.Unlock()

	o.mu.Lock()
	if len(o.unwritten) == 0 && len(o.queue) == 0 && o.written == nil {
		o.writing = false
	} else {
		// Work is left. writing stays set, and passes to the writer goroutine.
		o.wake <- struct{}{}
	}
	o.mu.Unlock()
}

// writeAndWait returns when the socket has the frames that were added before, or when ctx or the connection has ended.
func (o *outbox) writeAndWait(ctx context.Context, dead <-chan struct{}) {
	o.writeNow()
	o.mu.Lock()
	if o.writing && o.written == nil {
		o.written = make(chan struct{})
	}
	written := o.written
	o.mu.Unlock()
	if written != nil {
		select {
		case <-written:
		case <-dead:
		case <-ctx.Done():
		}
	}
}

func (o *outbox) takeLocked() {
	o.taken, o.queue = o.queue, o.taken[:0]
	o.bytes = 0
}

// run is the writer goroutine. It ends at the first error, or when done is closed.
func (o *outbox) run(done <-chan struct{}) error {
	for {
		select {
		case <-o.wake:
		case <-done:
			return nil
		}
		for {
			// The rest of a partial write by writeNow must go first, because it may end in the middle of a frame.
			if len(o.unwritten) > 0 {
				if _, err := o.nc.Write(o.unwritten); err != nil {
					return err
				}
				o.unwritten = nil
			}
			o.mu.Lock()
			written := o.written
			o.written = nil
			if len(o.queue) == 0 && written == nil {
				o.writing = false
				o.mu.Unlock()
				break
			}
			o.takeLocked()
			o.mu.Unlock()
			if err := o.write(); err != nil {
				return err
			}
			if written != nil {
				close(written)
			}
		}
	}
}

// write sends the frames in taken. It copies small ones together, and sends large ones from where they are.
func (o *outbox) write() (err error) {
	if o.secure != nil {
		o.secure.below.Hold()
		defer func() {
			if flushed := o.secure.below.Flush(); err == nil {
				err = flushed
			}
		}()
	}
	if cap(o.scratch) < scratchBytes {
		o.scratch = make([]byte, 0, scratchBytes)
	}
	defer func() { clear(o.taken) }()
	// Each pass of the outer loop is one write. A pass ends when scratch is full or no frame is left.
	for i := 0; i < len(o.taken); {
		o.scratch = o.scratch[:0]
		v := o.slices[:0]
		gathered := -1 // start of the last slice of v in scratch, or -1 if that slice is not in scratch
		for ; i < len(o.taken); i++ {
			f := o.taken[i]
			if len(f) > smallFrame {
				v = append(v, f)
				gathered = -1
				continue
			}
			if len(o.scratch)+len(f) > cap(o.scratch) {
				break
			}
			if gathered < 0 {
				gathered = len(o.scratch)
				v = append(v, nil)
			}
			o.scratch = append(o.scratch, f...)
			v[len(v)-1] = o.scratch[gathered:]
		}
		o.slices = v
		var err error
		if len(v) == 1 {
			_, err = o.nc.Write(v[0])
		} else {
			_, err = v.WriteTo(o.vector) // WriteTo changes v, not o.slices
		}
		clear(o.slices)
		if err != nil {
			return err
		}
	}
	return nil
}

// stop drops the queue, and waits until writeNow is not running. The writer goroutine has already ended.
func (o *outbox) stop() {
	o.mu.Lock()
	o.closed = true
	clear(o.queue)
	o.queue = o.queue[:0]
	o.mu.Unlock()
	o.writeNowMu.Lock() // a writeNow that began earlier finds the socket closed and returns
	o.scratch = nil
	o.writeNowMu.Unlock()
}
