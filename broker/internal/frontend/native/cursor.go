package native

import (
	"runtime/debug"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// cursorState says what a cursor does. In every state but cursorReading the cursor belongs to its loop.
type cursorState uint8

const (
	cursorIdle    cursorState = iota // between two steps
	cursorWaiting                    // waits for the high watermark to rise; listed in its watch
	cursorStarved                    // waits for credit
	cursorParked                     // waits for its client to read, or for memory; listed in session.parked
	cursorReading                    // a reader goroutine has it
	cursorEnded
)

// sink is what a cursor reads for: a subscription or a fetch. Its methods run on the loop.
type sink interface {
	// hasCredit reports whether a frame may be sent now. If not, the cursor is starved.
	hasCredit() bool
	// room is how many bytes may be read now: the credit, less what is reserved for reads under way.
	room() int
	// starved tells the sink that the cursor waits for credit. The sink feeds the cursor later.
	starved(c *cursor)
	// reserve sets bytes aside for a read that begins.
	reserve(bytes int)
	// release returns the reserved bytes when the read has ended.
	release(bytes int)
	// feedWaiting is called after release. It lets the cursors that wait for credit use what is left.
	feedWaiting()
	// frameSent is called after a RECORDS frame of size bytes was added to the session's output. It reports whether the
	// cursor continues.
	frameSent(c *cursor, size int) bool
	// caughtUp is called when nothing is left below the high watermark. It reports whether the cursor waits for more.
	caughtUp(c *cursor) bool
	// failed takes an error of reading. skipped says that the cursor has moved past the records that failed, so it could
	// continue. It reports whether the cursor continues.
	failed(c *cursor, err error, skipped bool) bool
}

// cursor is a client's read position in one partition.
//
// On the loop, feed appends frames of recent records to the session's output. All other reads go to a reader goroutine,
// where run builds a frame. Back on the loop, readDone sends the frame. If the client has no credit left by then, the
// frame is dropped and read again later.
//
// If nothing can be sent now, wait records in the state what the cursor waits for. A cursor must not hold a segment while
// it waits, so a reader goroutine first releases the segment, and then feed runs again.
//
// Once the cursor is located, announced <= next. The two differ after the cursor has skipped records without a frame,
// for example because the filter matched none of them.
type cursor struct {
	session      *session
	part         *replica.Partition
	sink         sink
	corr         uint32
	filter       string // of the subjects that the client may see; empty: all
	wholeBatches bool   // the client wants no pieces of batches
	state        cursorState
	start        wire.Start
	located      bool                // start has been resolved, so next is known
	next         uint64              // first offset not yet sent or filtered out
	announced    uint64              // the next offset that the last RECORDS told the client
	frameEnd     uint64              // what next will be when the frame that is being built is sent
	yielded      bool                // the loop will call feed
	largeBytes   int                 // bytes of the entry at next, if that needs memory of its own; otherwise 0
	memory       *memory.Reservation // for that large entry, during the read
	watchIndex   int                 // in watch.cursors, while the cursor waits there

	bucket     *bucketWatch           // nil unless the subscription has wire.Subscribe.Bucket
	tombstones replica.TombstoneCheck // of a subscription or a fetch

	// While a reader goroutine has the cursor (state cursorReading), it alone uses these fields.
	reader       *replica.Reader
	holdsSegment bool   // reader holds a segment: closing it may touch the disk
	releasing    bool   // this read only releases that segment
	batches      uint64 // of the frame that is being built
	records      uint64
	readBytes    int    // bytes to read, reserved with the sink
	readCharge   int64  // bytes that the read adds to session.readCharges
	frame        []byte // a whole RECORDS frame; empty if all records were filtered out
	err          error
}

// nextFrame describes the frame that ends where the reader is.
func (c *cursor) nextFrame() recordsFrame {
	s := c.session
	f := recordsFrame{
		part:       c.part,
		corr:       c.corr,
		filter:     c.filter,
		next:       c.next,
		announced:  c.announced,
		end:        c.reader.Position(),
		frameLimit: s.frameLimit,
		large:      s.knowsLarge(),
		pieces:     !c.wholeBatches && s.knowsRates(),
		meter:      s.readMeter,
	}
	if fetched, ok := c.sink.(*fetch); ok {
		f.check = fetched.check
		f.more = fetched.pageLeft > 0
	}
	if c.bucket != nil {
		c.bucket.rules = s.server.guard.Rules()
		f.allows = c.bucket.Allows
	}
	return f
}

// build appends the frame to dst, and stores its end offset and its counts in the cursor.
func (c *cursor) build(dst []byte, f recordsFrame, chunk replica.Chunk, high uint64) ([]byte, error) {
	dst, err := f.build(dst, chunk, high)
	c.frameEnd = f.end
	c.batches = f.batches
	c.records = f.records
	return dst, err
}

func (c *cursor) readable() bool { return c.next < c.part.High() }

// beyondEnd reports whether the cursor is above the high watermark. The exception is a subscription whose offset a
// running restore may still bring back: that cursor waits instead.
func (c *cursor) beyondEnd() bool {
	_, subscribes := c.sink.(*subscription)
	waits := subscribes && c.part.AwaitsRestore(c.resumeStart())
	return !waits && c.next > c.part.High()
}

// resumeStart is where another cursor would continue.
func (c *cursor) resumeStart() wire.Start {
	if !c.located { // a reader goroutine is still looking for the time to begin at
		return c.start
	}
	return wire.Start{From: wire.FromOffset, Value: c.next}
}

// locate resolves the starting point. A time needs the disk, so a reader goroutine resolves it later.
// locate runs before the client's request is answered. So a reader that begins at FromNext gets all
// records that are acknowledged after that answer.
func (c *cursor) locate() error {
	high, first := c.part.High(), c.part.Start()
	switch c.start.From {
	case wire.FromFirst:
		c.next = first
	case wire.FromLast:
		c.next = max(first, high-min(high, c.part.OffsetsOfNewest(1)))
	case wire.FromNext:
		c.next = high
	case wire.FromOffset:
		c.next = c.start.Value
		if c.beyondEnd() {
			return c.part.BeyondError(c.next, high)
		}
	case wire.FromTime:
		return nil
	}
	c.located = true
	c.announced = c.next
	if c.bucket != nil {
		c.announced = 0 // the client may expect an earlier log start
	}
	c.reader = c.part.Reader(c.next)
	return nil
}

// feed moves the cursor as far as memory, credit and the client allow. It runs on the loop. If the disk has to be read,
// or a batch has to be filtered or split, it hands the cursor to a reader goroutine.
func (c *cursor) feed() {
	s := c.session
	for c.state == cursorIdle && s.state < stateClosing {
		if s.loop.turnOver() {
			c.yield()
			return
		}
		switch {
		case !c.sink.hasCredit():
			c.wait(cursorStarved)
			return
		case !s.mayRead(), c.largeBytes > 0 && s.readsLarge:
			// The client has too much unread output or is over its rate, or the node is short of memory. A large entry
			// also waits while another cursor of the session reads one.
			c.wait(cursorParked)
			return
		case c.bucket != nil && c.sendRemovals():
			continue
		case c.bucket != nil && c.located && !c.readable() && c.announced < c.next:
			c.announce() // a KV watcher must learn that it has caught up
			continue
		case c.located && !c.readable():
			// The sink decides whether to wait for more records. A fetch may answer without records instead.
			if c.sink.caughtUp(c) {
				c.wait(cursorWaiting)
			}
			return
		}
		room := c.sink.room()
		if room <= 0 {
			// The sink has credit, but reads under way have reserved all of it.
			c.wait(cursorStarved)
			return
		}
		if !c.located || c.largeBytes > 0 {
			// Only a reader goroutine can look up a start time or read a large entry.
			c.read(room)
			return
		}
		limit := c.part.High()
		c.reader.Seek(c.next)
		c.reader.Allow(0) // no large entries on the loop
		// Recent records are "hot": they are still in memory, so the loop may read them itself.
		chunk, hot := c.reader.NextHot(limit, min(room, replica.ChunkBytes))
		frame := c.nextFrame()
		if !hot || frame.needsCutting(chunk) {
			c.read(room)
			return
		}
		if s.endIfDenied(c.corr) {
			return
		}
		at := len(s.output())
		var err error
		s.out, err = c.build(s.out, frame, chunk, limit)
		c.deliver(len(s.out)-at, err)
	}
}

// yield lets the loop serve its other connections, and feeds the cursor again afterwards.
func (c *cursor) yield() {
	if c.yielded {
		return
	}
	c.yielded = true
	c.session.loop.yield(func() {
		c.yielded = false
		c.runRecovering((*cursor).feed)
	})
}

// runRecovering calls step. A panic in it ends the cursor's session, and no other.
func (c *cursor) runRecovering(step func(*cursor)) {
	defer c.session.recoverPanic()
	step(c)
}

// wait puts the cursor into a state that another event ends. If the reader holds a segment, a reader goroutine releases
// the segment first. Otherwise retention could not delete the segment while the cursor waits.
func (c *cursor) wait(state cursorState) {
	if c.holdsSegment {
		// readDone calls feed after the release. If the cursor still cannot continue, feed calls wait again.
		c.releasing = true
		c.submit()
		return
	}
	if c.reader != nil {
		c.reader.Leave() // releases memory only, so the loop may call it
	}
	c.state = state
	switch state {
	case cursorStarved:
		c.sink.starved(c)
	case cursorWaiting:
		c.watch().add(c)
	case cursorParked:
		c.session.park(c)
	}
}

const (
	// readAhead is how many unsent bytes of one client stop its cursors. To read more than the client takes is wasted work.
	readAhead = 2 << 20
	// initialReadAhead is the same limit for a client that has taken little yet. Later the limit is half of
	// what the client has taken.
	initialReadAhead = 128 << 10

	// smallBacklog is how many bytes may wait for a client although other clients that do not read have
	// filled the node's memory.
	smallBacklog = 64 << 10
)

// mayRead reports whether more may be read for the client: little waits for it, the node has memory, and
// the client is below its rates.
func (s *session) mayRead() bool {
	unsent := int64(s.backlog())
	cfg := s.server.Config()
	unsentAndReading := unsent + s.readCharges
	memoryLimit := cfg.OutboundMemory
	if unsentAndReading <= smallBacklog {
		// Clients that do not read may have filled the node's memory. A client with a small backlog does read, so it
		// gets a higher limit and is not stalled by them.
		memoryLimit += memoryLimit / 2
	}
	return unsent <= s.readAheadLimit() &&
		unsentAndReading <= min(2*s.readAheadLimit(), cfg.Backlog()) &&
		s.server.Outbound.Load() <= memoryLimit &&
		s.readMeter.Delay(quota.Read) == 0
}

// readAheadLimit is how many unsent bytes stop the client's cursors: half of what the client has taken so far, between
// initialReadAhead and readAhead. So a client that never reads holds little memory.
func (s *session) readAheadLimit() int64 {
	return min(max((s.progress.written-int64(s.unsent()))/2, initialReadAhead), readAhead)
}

func (c *cursor) watch() *watch { return c.session.loop.watchOf(c.part) }

// deliver finishes a frame of size bytes that was appended to the session's output for this cursor. Size 0 means that
// all records were filtered out.
func (c *cursor) deliver(size int, err error) {
	if err != nil {
		c.fail(err)
		return
	}
	c.next = c.frameEnd
	if size == 0 {
		return
	}
	c.announced = c.next
	c.count(size)
	c.session.updateOutbound()
	if !c.sink.frameSent(c, size) {
		c.end()
	}
}

// count adds a frame that is being sent to the metrics.
func (c *cursor) count(size int) {
	flow := &c.session.loop.count.Pushed
	if f, fetched := c.sink.(*fetch); fetched {
		flow = &c.session.loop.count.Fetched
		f.span.Fetched(0, size)
		f.span = nil
	}
	flow.Add(c.batches, c.records, uint64(size))
	c.session.countRead(int(c.records), size)
	c.part.Count.Delivered.Add(c.batches, c.records, uint64(size))
}

// fail tells the sink of an error. If it is known where the unreadable records end, the cursor first moves there.
func (c *cursor) fail(err error) {
	if c.part.Gone.Load() {
		// The partition is closing, so the error says nothing about its records. session.forget tells the client.
		c.end()
		return
	}
	gap := replica.AsReadError(err)
	// A client that can read from other replicas gets corrupt records there. Any other client would retry here for
	// ever, so the node reports the records to it as lost. Members of a consumer are exempt: see consumption.failed.
	_, consumes := c.sink.(consume.Client)
	if gap.Why == replica.Damaged && !consumes && !c.session.knowsReplicas() {
		reported := *gap.ForClient
		reported.Bits = 0
		gap.Why = replica.Lost
		err = &reported
	}
	skipped := c.located && gap.Final() && gap.End > c.next
	if skipped {
		c.next = gap.End
	}
	if !c.sink.failed(c, err, skipped) {
		c.end()
	}
}

// end releases the reader. If a reader goroutine has the cursor, readDone does it later.
func (c *cursor) end() {
	previous := c.state
	c.state = cursorEnded
	switch previous {
	case cursorReading, cursorEnded:
		// A reader goroutine may be using the reader, or an earlier call has dealt with it.
		return
	case cursorWaiting:
		c.watch().remove(c)
	case cursorParked:
		c.session.noteParkedEnded()
	}
	c.closeReader()
}

// chargeRead sets how many bytes of outbound memory the session is charged for the cursor's read.
func (c *cursor) chargeRead(bytes int64) {
	c.session.readCharges += bytes - c.readCharge
	c.readCharge = bytes
	c.session.updateOutbound()
}

func (c *cursor) closeReader() {
	c.chargeRead(0)
	if c.reader != nil && c.holdsSegment {
		// Releasing a segment may touch the disk, which the loop must not do.
		c.session.server.readers.submit(job{close: c.reader})
	} else if c.reader != nil {
		c.reader.Close()
	}
	c.reader = nil
	c.releaseFrame()
}

// releaseFrame returns the frame's buffer for reuse.
func (c *cursor) releaseFrame() {
	memory.ReuseFrame(c.frame)
	c.frame = nil
}

// read hands the cursor to a reader goroutine, which reads up to room bytes.
func (c *cursor) read(room int) {
	c.readBytes = min(room, replica.ChunkBytes)
	c.sink.reserve(c.readBytes)
	if s := c.session; c.largeBytes > 0 {
		// The cursor counts as reading while it waits for the memory. So end leaves the cleanup to readDone, which
		// returns the reservation.
		c.state = cursorReading
		s.readsLarge = true
		c.memory = s.server.Memory.LargeOut.Reserve(c.largeBytes, func() {
			s.loop.post(func() { c.runRecovering((*cursor).readLarge) })
		})
		return
	}
	c.chargeRead(wire.MaxBatch) // a read returns one whole entry, however few bytes it asks for
	c.submit()
}

// readLarge starts the read of a large entry, once its memory is reserved.
func (c *cursor) readLarge() {
	if c.state == cursorEnded {
		c.readDone()
		return
	}
	c.submit()
}

// submit queues the cursor for a reader goroutine. Slow reads from object storage have goroutines of their own.
func (c *cursor) submit() {
	c.state = cursorReading
	if c.readsObjectStore() {
		c.session.server.storeReaders.submit(job{cursor: c})
		return
	}
	c.session.server.readers.submit(job{cursor: c})
}

// run does the cursor's work off the loop. A panic becomes the error of this read.
func (c *cursor) run() {
	defer func() {
		if r := recover(); r != nil {
			c.session.log.Error("panic while reading for a connection", zap.Any("panic", r),
				zap.ByteString("stack", debug.Stack()))
			c.frame = c.frame[:0]
			c.err = env.ErrPanic
		}
	}()
	if c.releasing {
		c.reader.Leave()
		c.holdsSegment = false
		return
	}
	if c.frame == nil {
		c.frame = memory.Frame()
	}
	c.frame = c.frame[:0]
	c.err = c.readFrame()
}

// readFrame builds a frame with the next records. If the cursor does not know yet where it begins,
// readFrame finds that out instead.
func (c *cursor) readFrame() error {
	if !c.located {
		at, err := c.part.Resolve(c.start)
		c.frameEnd = at
		c.reader = c.part.Reader(at)
		return err
	}
	limit := c.part.High()
	c.reader.Seek(c.next)
	c.reader.Allow(c.largeBytes)
	chunk, err := c.reader.Next(limit, c.readBytes)
	if err == nil {
		c.frame, err = c.build(c.frame, c.nextFrame(), chunk, limit)
	}
	if c.largeBytes > 0 {
		// The reader would keep a copy of the large entry after readDone has released the memory for it.
		c.reader.Leave()
	}
	c.holdsSegment = c.reader.Holds()
	return err
}

// readDone takes the cursor back from its reader goroutine. It runs on the loop.
func (c *cursor) readDone() {
	c.sink.release(c.readBytes)
	if reserved := c.memory; reserved != nil {
		c.memory = nil
		c.session.readsLarge = false
		defer reserved.Release() // after the output has its own reservation
	}
	c.readBytes = 0
	if c.state == cursorEnded || c.session.state == stateClosed {
		c.state = cursorEnded
		c.closeReader()
		if c.session.state != stateClosed {
			c.sink.feedWaiting() // other cursors may wait for the bytes that this one had reserved
		}
		return
	}
	c.state = cursorIdle
	c.chargeRead(0)
	switch {
	case c.releasing:
		// The reader goroutine has only released the segment. feed, below, decides again whether to wait.
		c.releasing = false
	case c.err != nil:
		// A read that stops at a large entry has not failed. The error tells how much memory the entry needs, and the
		// next read reserves that much.
		c.largeBytes = memory.Needs(c.err)
		if c.largeBytes == 0 {
			c.fail(c.err)
		}
	case !c.located:
		// The read has only looked up the start time, and frameEnd is the offset that it found.
		c.located = true
		c.next = c.frameEnd
		c.announced = c.frameEnd
	case c.session.endIfDenied(c.corr):
		// The client has lost its permission during the read, so it must not get the frame.
	case len(c.frame) > 0 && !c.sink.hasCredit():
		// The credit has run out during the read. The frame is dropped and next stays, so the same records are read
		// again when there is credit.
	case c.bucket != nil && c.bucket.outdated():
		// The frame was filtered by ACLs that have changed since. The frame is dropped, and feed reads it again.
	case c.checkTombstones():
		c.sendFrame()
	}
	c.releaseFrame()
	c.feed()
	// The read has returned its reserved credit and its memory charge. Other cursors may wait for either.
	c.sink.feedWaiting()
	c.session.unpark()
}

// sendFrame adds the frame that a reader goroutine has built to the session's output.
func (c *cursor) sendFrame() {
	s := c.session
	size := len(c.frame)
	c.largeBytes = 0
	if s.writeLarge(c.frame) {
		c.frame = nil
	} else if out := s.output(); len(out) == 0 {
		s.out, c.frame = c.frame, out // swapped, not copied
	} else {
		s.out = append(out, c.frame...)
	}
	c.deliver(size, nil)
}

// readsObjectStore reports whether the cursor's next read waits for the object store.
func (c *cursor) readsObjectStore() bool {
	if !c.located {
		return c.part.InStore(c.part.Start())
	}
	return !c.releasing && c.part.InStore(c.next)
}
