// Package outbox keeps the bytes that wait for a client, and writes them. A sender never waits for the client.
package outbox

import (
	"io"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Box has what waits for a client. Any goroutine may add to it; one writes.
type Box struct {
	unsent   func(more int64) (most int64) // see Init
	overflow func()

	mu      sync.Mutex                   // guards the fields below
	drained *sync.Cond                   // less waits than before, or no more will come
	ready   *sync.Cond                   // there is something to write, or no more will come
	bytes   []byte                       // to be written next
	least   int64                        // so many bytes may wait, whatever the node says
	writing int                          // bytes that are being written
	counted int64                        // bytes that the node counts for this connection
	began   time.Time                    // when writing the present part began; zero: nothing is being written
	crept   time.Time                    // see Crept
	slowed  bool                         // the node itself has held back a part since the box was last empty
	ended   bool                         // nothing can be added any more
	roomy   map[chan<- struct{}]struct{} // wait until little is left

	large      []shared // in order, with those that are being written
	largeBytes int      // of large, not paced yet
}

const (
	// smallBuffers is how many bytes both buffers may have together without being counted.
	smallBuffers = 8 << 10
	// largestBuffer is up to which size a buffer is used again.
	largestBuffer = 128 << 10
	// writePart is how many bytes one write has. So the node notices whether a client reads.
	writePart = 64 << 10
	// countStep is how far the count of the node may be wrong for one connection.
	countStep = 16 << 10
	// littleUnsent is up to how many bytes may wait for a client when more records are read for it.
	littleUnsent = 512 << 10
	// hopeless is after how long a write no longer makes senders pause.
	hopeless = time.Second
)

// Init prepares an empty box. unsent tells the node that more bytes wait, or fewer, and returns how many may wait. overflow runs in a goroutine
// of its own if more wait than that.
func (b *Box) Init(unsent func(more int64) (most int64), overflow func()) {
	b.unsent = unsent
	b.overflow = overflow
	b.ready, b.drained = sync.NewCond(&b.mu), sync.NewCond(&b.mu)
}

// Begin sets the first bytes, before another goroutine uses the box. least is how many bytes may wait, whatever the node says.
func (b *Box) Begin(first []byte, least int64) {
	b.bytes = first
	b.least = least
}

// Add has put append to what waits. It sets ahead, unless that is nil, if the sender should pause. It returns false if the connection has ended.
// A client that leaves too much unread is disconnected, without a word: clients give up for good after an error that they do not know.
func (b *Box) Add(ahead *bool, put func([]byte) []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.addLocked(ahead, put)
}

func (b *Box) addLocked(ahead *bool, put func([]byte) []byte) bool {
	if b.ended {
		return false
	}
	before := len(b.bytes)
	b.bytes = put(b.bytes)
	waits := int64(len(b.bytes) + b.writing)
	more := waits - b.counted
	if more < countStep && more > -countStep {
		more = 0
	}
	b.counted += more
	most := max(b.unsent(more), b.least)
	if waits > most && (most < protocol.MaxPayload || int64(before+b.writing) > most) { // one message may exceed the limit, unless memory is short
		b.bytes = nil
		b.ended = true
		go b.overflow()
		return false
	}
	if ahead != nil && waits > most/4 && !b.slowed && (b.began.IsZero() || time.Since(b.began) < hopeless) {
		*ahead = true
	}
	if before == 0 {
		b.ready.Signal()
	}
	return true
}

// Unsent returns how many bytes wait.
func (b *Box) Unsent() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int64(b.waitsLocked())
}

func (b *Box) waitsLocked() int { return len(b.bytes) + b.writing + b.largeBytes }

// AwaitRoom waits while much is unread.
func (b *Box) AwaitRoom() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for !b.ended && b.waitsLocked() > littleUnsent {
		b.drained.Wait()
	}
}

// Pace waits until the client may get more bytes, and returns how many of the next ones, up to most. all is how many wait. It calls waiting before each pause.
// Such a pause is no fault of the client, and no sender pauses for it: that would slow others down to the rate of this client.
type Pace func(most, all int, waiting func()) int

// Write writes to the client until the connection ends. room counts the buffers that it keeps while nothing waits.
func (b *Box) Write(socket io.Writer, pace Pace, room *memory.Account) {
	defer b.finish()
	waiting := func() {
		b.mu.Lock()
		b.slowed = true
		b.mu.Unlock()
	}
	write := func(buf []byte, all *int) bool {
		for len(buf) > 0 {
			part := buf[:pace(min(len(buf), writePart), *all, waiting)]
			if !b.send(socket, part) {
				return false
			}
			buf = buf[len(part):]
			*all = b.written(&b.writing, len(part))
		}
		return true
	}
	var spare []byte
	kept := smallBuffers // bytes that both buffers may have while nothing waits
	for {
		if cap(spare) > largestBuffer {
			spare = nil
		}
		b.mu.Lock()
		if size := cap(spare) + cap(b.bytes); len(b.bytes) == 0 && size > kept {
			if room.TakeSpare(int64(size - kept)) {
				kept = size
			} else {
				spare, b.bytes = nil, nil
			}
		}
		for len(b.bytes) == 0 && !b.ended {
			b.ready.Wait()
		}
		buf := b.bytes
		if len(buf) == 0 {
			b.mu.Unlock()
			return
		}
		b.bytes = spare[:0]
		b.writing = len(buf)
		all, shares := b.waitsLocked(), len(b.large)
		b.mu.Unlock()
		spare = buf
		from := 0
		for range shares {
			at, unpaid := b.firstLarge()
			if !write(buf[from:at], &all) || !b.sendLarge(socket) {
				return
			}
			for unpaid > 0 {
				paid := pace(min(unpaid, writePart), all, waiting)
				unpaid, all = unpaid-paid, b.written(&b.largeBytes, paid)
			}
			from = at
			b.dropLarge(1)
		}
		if !write(buf[from:], &all) {
			return
		}
	}
}

// send writes a part. It returns false if the connection has ended.
func (b *Box) send(socket io.Writer, part []byte) bool {
	b.mu.Lock()
	b.began = time.Now()
	b.mu.Unlock()
	_, err := socket.Write(part)
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.began) > hopeless {
		b.crept = time.Now()
	}
	b.began = time.Time{}
	if err != nil {
		b.bytes = nil
		b.writing = 0
		b.ended = true
	}
	return err == nil
}

// written takes n bytes from left, which is a field of the box. It returns how many wait altogether.
func (b *Box) written(left *int, n int) int {
	b.mu.Lock()
	*left -= n
	waits := b.waitsLocked()
	copied := int64(len(b.bytes) + b.writing)
	b.slowed = b.slowed && waits > 0
	if more := copied - b.counted; more < -countStep || copied == 0 && more < 0 {
		b.counted = copied
		b.unsent(more)
	}
	var roomy map[chan<- struct{}]struct{}
	if waits <= littleUnsent {
		b.drained.Broadcast()
		roomy, b.roomy = b.roomy, nil
	}
	b.mu.Unlock()
	wakeAll(roomy)
	return waits
}

// HasRoom reports whether the client has read most of what was sent; with all, whether it has read everything. If not, wake gets an item when that may
// have changed, or when the connection ends.
func (b *Box) HasRoom(wake chan<- struct{}, all bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if waits := b.waitsLocked(); b.ended || waits == 0 || waits <= littleUnsent && !all {
		return true
	}
	if b.roomy == nil {
		b.roomy = make(map[chan<- struct{}]struct{})
	}
	b.roomy[wake] = struct{}{}
	return false
}

// Lags reports whether the client reads more slowly than its messages arrive.
func (b *Box) Lags(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.slowed && !b.began.IsZero() && (now.Sub(b.began) > hopeless || len(b.bytes)+b.writing > 4*littleUnsent)
}

// Stuck reports whether one write has taken longer than that.
func (b *Box) Stuck(now time.Time, most time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.began.IsZero() && now.Sub(b.began) > most
}

// Crept returns when a write last ended that had to wait long. So the client was reading then.
func (b *Box) Crept() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.crept
}

// Stop takes no more output. The writing goroutine sends what is there, and ends.
func (b *Box) Stop() {
	b.mu.Lock()
	b.ended = true
	roomy := b.roomy
	b.roomy = nil
	b.ready.Signal()
	b.drained.Broadcast()
	b.mu.Unlock()
	wakeAll(roomy)
}

// finish tells the node that nothing waits any more.
func (b *Box) finish() {
	b.mu.Lock()
	b.ended = true
	counted := b.counted
	shares := len(b.large)
	b.counted = 0
	b.largeBytes = 0
	b.drained.Broadcast()
	b.mu.Unlock()
	b.dropLarge(shares)
	b.unsent(-counted)
}

func wakeAll(roomy map[chan<- struct{}]struct{}) {
	for wake := range roomy {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}
