package nats

import (
	"sync"
	"time"
)

// outbox has what waits for a client. Any goroutine may add to it; one writes.
type outbox struct {
	out     sync.Mutex             // guards the fields below
	drained *sync.Cond             // less waits than before, or no more will come
	ready   *sync.Cond             // there is something to write, or no more will come
	bytes   []byte                 // to be written next
	least   int64                  // so many bytes may wait, whatever the node says
	writing int                    // bytes that are being written
	counted int64                  // bytes that the node counts for this connection
	began   time.Time              // when writing the present part began; zero: nothing is being written
	ended   bool                   // nothing can be added any more
	roomy   map[*consumer]struct{} // wait until little is left
}

const (
	// writePart is how many bytes one write has. So the node notices whether a client reads.
	writePart = 64 << 10
	// countStep is how far the count of the node may be wrong for one connection.
	countStep = 16 << 10
	// littleUnsent is up to how many bytes may wait for a client when more records are read for it.
	littleUnsent = 512 << 10
	// pause is how long a sender waits after a buffer of messages, if it is far ahead of a subscriber. So subscribers get through a burst, but one
	// that stays slow is disconnected.
	pause = 5 * time.Millisecond
	// hopeless is after how long a write no longer makes senders pause.
	hopeless = time.Second
)

func (b *outbox) init() { b.ready, b.drained = sync.NewCond(&b.out), sync.NewCond(&b.out) }

// say adds a line of the protocol.
func (c *conn) say(line string) { c.add(nil, func(b []byte) []byte { return append(b, line...) }) }

// message adds a message for a subscription. It returns false if the connection has ended.
func (c *conn) message(sid string, m *message) bool {
	head := m.head
	if !c.headers.Load() {
		head = nil
	}
	return c.add(&m.ahead, func(b []byte) []byte { return appendMessage(b, sid, m, head) })
}

// add has put append to what waits. It sets ahead, unless that is nil, if the sender should pause. It returns false if the connection has ended.
// A client that leaves too much unread is disconnected, without a word: clients give up for good after an error that they do not know.
func (c *conn) add(ahead *bool, put func([]byte) []byte) bool {
	c.out.Lock()
	defer c.out.Unlock()
	if c.ended {
		return false
	}
	before := len(c.bytes)
	c.bytes = put(c.bytes)
	waits := int64(len(c.bytes) + c.writing)
	more := waits - c.counted
	if more < countStep && more > -countStep {
		more = 0
	}
	c.counted += more
	most := max(c.server.node.Unsent(more), c.least)
	if waits > most && (most < maxPayload || int64(before+c.writing) > most) { // one message may exceed the limit, unless memory is short
		c.bytes, c.ended = nil, true
		go c.drop(ClosedUnread, "it does not read its messages fast enough")
		return false
	}
	if ahead != nil && waits > most/4 && (c.began.IsZero() || time.Since(c.began) < hopeless) {
		*ahead = true
	}
	if before == 0 {
		c.ready.Signal()
	}
	return true
}

// awaitRoom waits while much is unread.
func (c *conn) awaitRoom() {
	c.out.Lock()
	defer c.out.Unlock()
	for !c.ended && len(c.bytes)+c.writing > littleUnsent {
		c.drained.Wait()
	}
}

func appendMessage(b []byte, sid string, m *message, head []byte) []byte {
	if len(head) > 0 {
		b = append(b, 'H')
	}
	b = append(append(append(b, "MSG "...), m.name()...), ' ')
	b = append(append(b, sid...), ' ')
	if len(m.reply) > 0 {
		b = append(append(b, m.reply...), ' ')
	}
	if len(head) > 0 {
		b = append(appendCount(b, len(head)), ' ')
	}
	b = append(appendCount(b, len(head)+len(m.data)), "\r\n"...)
	return append(append(append(b, head...), m.data...), "\r\n"...)
}

// write writes to the client until the connection ends.
func (c *conn) write() {
	defer c.finish()
	var spare []byte
	kept := 2 * smallBuffer // bytes that both buffers may have while nothing waits
	for {
		if cap(spare) > 2*largeBuffer {
			spare = nil
		}
		c.out.Lock()
		if size := cap(spare) + cap(c.bytes); len(c.bytes) == 0 && size > kept {
			if c.spare.TakeSpare(int64(size - kept)) {
				kept = size
			} else {
				spare, c.bytes = nil, nil
			}
		}
		for len(c.bytes) == 0 && !c.ended {
			c.ready.Wait()
		}
		b := c.bytes
		if len(b) == 0 {
			c.out.Unlock()
			return
		}
		c.bytes, c.writing = spare[:0], len(b)
		c.out.Unlock()
		spare = b
		for len(b) > 0 {
			part := b[:min(len(b), writePart)]
			c.out.Lock()
			c.began = time.Now()
			c.out.Unlock()
			if _, err := c.socket.Write(part); err != nil {
				c.out.Lock()
				c.bytes, c.writing, c.ended = nil, 0, true
				c.out.Unlock()
				return
			}
			b = b[len(part):]
			c.written(len(b))
		}
	}
}

// written notes that so many bytes of a write are left.
func (c *conn) written(left int) {
	c.out.Lock()
	c.writing, c.began = left, time.Time{}
	waits := int64(len(c.bytes) + left)
	if more := waits - c.counted; more < -countStep || waits == 0 && more < 0 {
		c.counted = waits
		c.server.node.Unsent(more)
	}
	var roomy map[*consumer]struct{}
	if waits <= littleUnsent {
		c.drained.Broadcast()
		roomy, c.roomy = c.roomy, nil
	}
	c.out.Unlock()
	for k := range roomy {
		k.wake()
	}
}

// hasRoom reports whether the client has read most of what was sent. If not, the consumer is woken when it has, or when the connection ends.
func (c *conn) hasRoom(k *consumer) bool {
	c.out.Lock()
	defer c.out.Unlock()
	if c.ended || len(c.bytes)+c.writing <= littleUnsent {
		return true
	}
	if c.roomy == nil {
		c.roomy = make(map[*consumer]struct{})
	}
	c.roomy[k] = struct{}{}
	return false
}

// stuck reports whether one write has taken longer than that.
func (c *conn) stuck(now time.Time, most time.Duration) bool {
	c.out.Lock()
	defer c.out.Unlock()
	return !c.began.IsZero() && now.Sub(c.began) > most
}

// stop takes no more output. The writing goroutine sends what is there, and ends.
func (b *outbox) stop() {
	b.out.Lock()
	b.ended = true
	roomy := b.roomy
	b.roomy = nil
	b.ready.Signal()
	b.drained.Broadcast()
	b.out.Unlock()
	for k := range roomy {
		k.wake()
	}
}
