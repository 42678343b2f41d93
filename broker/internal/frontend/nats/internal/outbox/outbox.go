// Package outbox keeps the bytes that wait for a client, and writes them. A sender never waits for the client.
package outbox

import (
	"io"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Box holds the output that waits for a client. Any goroutine may add to it; one goroutine calls Write.
type Box struct {
	reportUnsent func(more int64) (limit int64) // see Init
	overflow     func()

	mu            sync.Mutex                   // guards the fields below
	drained       *sync.Cond                   // signals that little output waits, or that the box has ended
	ready         *sync.Cond                   // signals that there is something to write, or that the box has ended
	bytes         []byte                       // to be written next
	minLimit      int64                        // the least limit of unsent bytes, whatever the node's limit is
	writing       int                          // bytes that are being written
	reported      int64                        // the backlog as it was last reported to the node
	writeBegan    time.Time                    // when the current write began; zero: nothing is being written
	lastSlowWrite time.Time                    // when the last slow write ended
	throttled     bool                         // a quota has delayed a write since the box was last empty
	ended         bool                         // nothing can be added any more
	roomWaiters   map[chan<- struct{}]struct{} // the callers of HasRoom that wait to be woken

	large      []largeMessage // in order, with those that are being written
	largeBytes int            // bytes of large that the read quota has not been charged for yet
}

const (
	// smallBuffers is how many bytes both buffers may have together without being counted.
	smallBuffers = 8 << 10
	// largestBuffer is up to which size a buffer is used again.
	largestBuffer = 128 << 10
	// maxWriteBytes is the most bytes of one write. Small writes let the node notice whether a client reads.
	maxWriteBytes = 64 << 10
	// reportStep is how much the backlog must change before the box reports it to the node.
	reportStep = 16 << 10
	// lowWatermark is the backlog up to which the node reads more records for a client.
	lowWatermark = 512 << 10
	// slowWrite is the duration after which a write counts as slow. Senders do not pause for such a client.
	slowWrite = time.Second
)

// Init prepares an empty box. The box calls unsent to report a change of its unsent bytes to the node, which returns the
// current limit for them. If the box exceeds that limit, it ends, and calls overflow in a new goroutine.
func (b *Box) Init(unsent func(more int64) (limit int64), overflow func()) {
	b.reportUnsent = unsent
	b.overflow = overflow
	b.ready = sync.NewCond(&b.mu)
	b.drained = sync.NewCond(&b.mu)
}

// Begin sets the first bytes, before another goroutine uses the box. minLimit bytes may always wait, even if the node's
// limit is lower.
func (b *Box) Begin(first []byte, minLimit int64) {
	b.bytes = first
	b.minLimit = minLimit
}

// Add calls put, which appends to the waiting output. If the sender should pause, Add sets *senderShouldPause, unless
// that is nil. It returns false if the connection has ended.
//
// A client that leaves too much unread is disconnected without an error message, because clients stop reconnecting after
// an error that they do not know.
func (b *Box) Add(senderShouldPause *bool, put func([]byte) []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.addLocked(senderShouldPause, put)
}

func (b *Box) addLocked(senderShouldPause *bool, put func([]byte) []byte) bool {
	if b.ended {
		return false
	}
	before := len(b.bytes)
	b.bytes = put(b.bytes)
	pending := int64(len(b.bytes) + b.writing)
	more := pending - b.reported
	// Small changes are not reported, which saves an update of the node's shared count for each message.
	if more < reportStep && more > -reportStep {
		more = 0
	}
	b.reported += more
	limit := max(b.reportUnsent(more), b.minLimit)
	// One message may exceed the limit, unless memory is short.
	memoryIsShort := limit < protocol.MaxPayload
	wasOverLimit := int64(before+b.writing) > limit
	if pending > limit && (memoryIsShort || wasOverLimit) {
		b.bytes = nil
		b.ended = true
		go b.overflow()
		return false
	}
	// A pause helps only a client that reads and has fallen behind. A sender does not pause for a client that is
	// throttled or stuck in a write, because that would slow the other subscribers down.
	if senderShouldPause != nil && pending > limit/4 && !b.throttled {
		clientReads := b.writeBegan.IsZero() || time.Since(b.writeBegan) < slowWrite
		if clientReads {
			*senderShouldPause = true
		}
	}
	if before == 0 {
		// The writer waits only while the buffer is empty.
		b.ready.Signal()
	}
	return true
}

// Unsent returns how many bytes wait.
func (b *Box) Unsent() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int64(b.unsentLocked())
}

func (b *Box) unsentLocked() int { return len(b.bytes) + b.writing + b.largeBytes }

// AwaitRoom waits while much is unread.
func (b *Box) AwaitRoom() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for !b.ended && b.unsentLocked() > lowWatermark {
		b.drained.Wait()
	}
}

// Pace enforces the client's read quota. It waits until the client may get more bytes, and returns how many of them, up
// to limit. all is the total of unsent bytes. Pace calls waiting before each pause.
//
// Such a pause is not the client's fault, and senders do not pause for it: that would slow others to this client's rate.
type Pace func(limit, all int, waiting func()) int

// Write writes to the client until the connection ends. It swaps two buffers: while it writes one, senders append to the
// other. room is charged for the buffers that it keeps while nothing waits.
func (b *Box) Write(socket io.Writer, pace Pace, room *memory.Account) {
	defer b.finish()
	waiting := func() {
		b.mu.Lock()
		b.throttled = true
		b.mu.Unlock()
	}
	write := func(buf []byte, all *int) bool {
		for len(buf) > 0 {
			part := buf[:pace(min(len(buf), maxWriteBytes), *all, waiting)]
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
			// The writer is about to be idle. It keeps buffers beyond kept only if the node has spare memory for them.
			if room.TakeSpare(int64(size - kept)) {
				kept = size
			} else {
				spare = nil
				b.bytes = nil
			}
		}
		for len(b.bytes) == 0 && !b.ended {
			b.ready.Wait()
		}
		buf := b.bytes
		if len(buf) == 0 {
			// The box has ended, and everything is written.
			b.mu.Unlock()
			return
		}
		b.bytes = spare[:0]
		b.writing = len(buf)
		all := b.unsentLocked()
		largeCount := len(b.large)
		b.mu.Unlock()
		spare = buf
		// Write buf, with each large message at its position.
		from := 0
		for range largeCount {
			at, unpaid := b.firstLarge()
			if !write(buf[from:at], &all) || !b.sendLarge(socket) {
				return
			}
			// A large message is written in one go, so the read quota is charged for it afterwards.
			for unpaid > 0 {
				paid := pace(min(unpaid, maxWriteBytes), all, waiting)
				unpaid -= paid
				all = b.written(&b.largeBytes, paid)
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
	b.writeBegan = time.Now()
	b.mu.Unlock()
	_, err := socket.Write(part)
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.writeBegan) > slowWrite {
		b.lastSlowWrite = time.Now()
	}
	b.writeBegan = time.Time{}
	if err != nil {
		b.bytes = nil
		b.writing = 0
		b.ended = true
	}
	return err == nil
}

// written subtracts n written bytes from left, which points to a counter of the box. It returns the total unsent bytes.
func (b *Box) written(left *int, n int) int {
	b.mu.Lock()
	*left -= n
	pending := b.unsentLocked()
	copied := int64(len(b.bytes) + b.writing)
	b.throttled = b.throttled && pending > 0
	if more := copied - b.reported; more < -reportStep || (copied == 0 && more < 0) {
		b.reported = copied
		b.reportUnsent(more)
	}
	var roomWaiters map[chan<- struct{}]struct{}
	if pending <= lowWatermark {
		b.drained.Broadcast()
		roomWaiters, b.roomWaiters = b.roomWaiters, nil
	}
	b.mu.Unlock()
	wakeAll(roomWaiters)
	return pending
}

// HasRoom reports whether the client has read most of what was sent; with onlyIfEmpty, whether it has read everything.
// If not, wake gets an item when that may have changed, or when the connection ends.
func (b *Box) HasRoom(wake chan<- struct{}, onlyIfEmpty bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if pending := b.unsentLocked(); b.ended || pending == 0 || (pending <= lowWatermark && !onlyIfEmpty) {
		return true
	}
	if b.roomWaiters == nil {
		b.roomWaiters = make(map[chan<- struct{}]struct{})
	}
	b.roomWaiters[wake] = struct{}{}
	return false
}

// Lags reports whether the client reads more slowly than its messages arrive.
func (b *Box) Lags(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.throttled || b.writeBegan.IsZero() {
		return false
	}
	return now.Sub(b.writeBegan) > slowWrite || len(b.bytes)+b.writing > 4*lowWatermark
}

// Stuck reports whether the current write has taken longer than limit.
func (b *Box) Stuck(now time.Time, limit time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.writeBegan.IsZero() && now.Sub(b.writeBegan) > limit
}

// LastSlowWrite returns when the last slow write ended. The client was still reading at that time, although slowly.
func (b *Box) LastSlowWrite() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastSlowWrite
}

// Stop takes no more output. The writing goroutine sends what is there, and ends.
func (b *Box) Stop() {
	b.mu.Lock()
	b.ended = true
	roomWaiters := b.roomWaiters
	b.roomWaiters = nil
	b.ready.Signal()
	b.drained.Broadcast()
	b.mu.Unlock()
	wakeAll(roomWaiters)
}

// finish tells the node that nothing waits any more.
func (b *Box) finish() {
	b.mu.Lock()
	b.ended = true
	counted := b.reported
	largeCount := len(b.large)
	b.reported = 0
	b.largeBytes = 0
	b.drained.Broadcast()
	b.mu.Unlock()
	b.dropLarge(largeCount)
	b.reportUnsent(-counted)
}

func wakeAll(roomWaiters map[chan<- struct{}]struct{}) {
	for wake := range roomWaiters {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}
