package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/proto/wire"
)

// positions holds a subscription's read position in each partition.
type positions struct {
	mu sync.Mutex
	m  map[partitionKey]*position
}

// position is the live form of a Position, which the iteration updates.
type position struct {
	key    partitionKey
	stream string
	next   atomic.Uint64 // offset of the next record to deliver

	created    atomic.Int64 // creation time of the stream that next refers to, Unix ms
	passedTime atomic.Int64 // see Position.PassedTime; 0: unknown

	// For checkRestored. Only the iterating goroutine uses them.
	unchecked   bool       // the stream may have been restored from an older copy since the last check
	checkResult chan error // the result of the running check; nil: none runs
	via         *conn      // the connection on which the last frame came

	mu       sync.Mutex // held to change seen and seenTime, and to read them from other goroutines than the iterating one
	seen     uint64     // offset and time of the run whose records were delivered last; see Position
	seenTime int64
	checksum uint32 // the saved Position.Checksum; used while edited is set
	edited   bool   // the application has changed the saved offset or its filter, and so may have skipped records
}

func (p *positions) get(key partitionKey) *position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.m[key]
}

func (p *positions) add(key partitionKey, stream string, next uint64) *position {
	pos := &position{key: key, stream: stream}
	pos.next.Store(next)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.m[key] = pos
	return pos
}

// Positions returns the position of the iteration in each partition. This is the offset after the last delivered
// record, which is the one that the application is handling now. Before the first record, it is the offset where the
// subscription began. If the application saves the positions after it has handled a record, FromPositions continues
// with the next record. A partition that is created later is included from its first record on.
func (s *Subscription) Positions() []Position {
	s.positions.mu.Lock()
	defer s.positions.mu.Unlock()
	out := make([]Position, 0, len(s.positions.m))
	for _, p := range s.positions.m {
		out = append(out, p.public(s.filter))
	}
	sort.Slice(out, func(i, j int) bool {
		if out[i].StreamID != out[j].StreamID {
			return out[i].StreamID < out[j].StreamID
		}
		return out[i].Partition < out[j].Partition
	})
	return out
}

// cursor is the place of an iteration in the frames that have arrived. If an application leaves an iteration, the next
// one continues after the last delivered record.
type cursor struct {
	s       *Subscription
	taken   []item // from Subscription.queue
	at      int    // index in taken of the next frame
	frame   item   // the frame being read; frame.buf is nil if there is none
	header  wire.RecordsHeader
	pos     *position
	runs    []byte // of frame, not read yet
	run     wire.Run
	base    uint64 // offset of the next batch in run
	batches []byte // of run, not read yet
	batch   wire.Batch
	inBatch bool
	it      wire.Iterator
	record  wire.Record
	scratch []byte // decompressed records, if the records are lent
	last    Record // the last record that Each has passed to its function
	failed  bool   // the function has not returned nil for last
	yielded uint64 // records that are not yet counted in Stats
	subject subjects
	damage  struct { // where the last damage was
		key    partitionKey
		offset uint64
	}
}

// subjects interns subjects: it converts them from bytes to strings without allocating again for a repeated one.
type subjects struct {
	last string
	seen map[string]string
}

const maxSubjects = 4096

func (s *subjects) string(b []byte) string {
	if s.last == string(b) {
		return s.last
	}
	v, ok := s.seen[string(b)]
	if !ok {
		if s.seen == nil || len(s.seen) >= maxSubjects {
			s.seen = make(map[string]string)
		}
		v = string(b)
		s.seen[v] = v
	}
	s.last = v
	return v
}

var errIterating = errors.New("tidewire: the subscription is being iterated already")

// All yields the records as they arrive. It ends when ctx ends, when the subscription or the client is closed, or when
// the loop ends. A later All continues after the last record that was yielded. Only one goroutine at a time may iterate.
//
// The application may keep the records, unless the subscription has LentRecords.
//
// An error comes with an empty Record. After these errors the application can continue the loop:
//
//   - ErrOffsetRange: retention removed records before they were read. Value is the offset at which reading continues.
//     With the Detail wire.DetailTombstonesGone, compaction may have removed tombstones before they were read. A table
//     that the application has built from earlier records can then have deleted keys.
//   - ErrDataLoss: records are corrupt. Value is the first offset after them.
//   - ErrUnknownStream: a stream was deleted. Reading continues with the other streams that the filter matches, and with
//     this one if it is undeleted.
//   - ErrChecksum: a batch arrived corrupt more than once. The client requests it again.
//   - ErrMalformed: the producer of these records encoded them wrongly. Reading continues after them.
//
// Any other error ends the iteration, including that of ctx. ErrOffsetRange also ends it if the
// position is above the last record, for example after an older copy of the data was restored, or with ErrOtherRecords.
func (s *Subscription) All(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) { s.iterate(ctx, nil, yield) }
}

// iterate yields records until the iteration ends. If left is not nil, it also ends when the backlog is finished.
func (s *Subscription) iterate(ctx context.Context, left *backlog, yield func(Record, error) bool) {
	if !s.reading.TryLock() {
		yield(Record{}, errIterating)
		return
	}
	defer s.reading.Unlock()
	s.cursor.failed = false
	s.iterateLocked(ctx, left, yield)
}

func (s *Subscription) iterateLocked(ctx context.Context, left *backlog, yield func(Record, error) bool) {
	c := &s.cursor
	defer c.flushStats()
	for {
		for c.inBatch && c.it.Next(&c.record) {
			rec := &c.record
			offset := c.base + uint64(rec.OffsetDelta)
			if offset < c.pos.next.Load() {
				continue // the batch begins before the requested position
			}
			if c.pos.seen != c.run.Base || c.pos.seenTime != int64(c.run.Time) {
				c.pos.see(&c.run)
			}
			c.pos.next.Store(offset + 1)
			r := Record{
				Stream:    c.pos.stream,
				Partition: c.header.Partition,
				Offset:    offset,
				Epoch:     c.run.Epoch,
				Key:       rec.Key,
				Value:     rec.Value,
				time:      rec.Time,
				stored:    int64(c.run.Time),
				streamID:  c.header.Stream,
			}
			if string(rec.Subject) == c.subject.last {
				r.Subject = c.subject.last
			} else {
				r.Subject = c.subject.string(rec.Subject)
			}
			if rec.HeaderCount() > 0 {
				r.raw = rec
				if !s.lent {
					own := *rec
					r.raw = &own
				}
			}
			c.yielded++
			if !yield(r, nil) {
				return
			}
			if s.closed.Load() {
				break
			}
		}
		c.flushStats()
		final, err := c.advance(ctx, left)
		if err == nil {
			continue
		}
		if err == errCaughtUp || !yield(Record{}, err) || final {
			return
		}
	}
}

// flushStats adds the yielded records to Stats. It runs only once for each batch, because all readers share the counter.
func (c *cursor) flushStats() {
	c.s.c.stats.received.Add(c.yielded)
	c.yielded = 0
}

// Each calls f with every record. It returns the first error of f or of the iteration.
//
// If f returns an error or panics, the next Each begins with that record. To skip a record, return nil. All and
// Positions continue after it, so save the positions in f, after it has processed its record.
func (s *Subscription) Each(ctx context.Context, f func(Record) error) (failed error) {
	if !s.reading.TryLock() {
		return errIterating
	}
	defer s.reading.Unlock()
	c := &s.cursor
	handle := func(r Record, err error) bool {
		failed = err
		if err == nil {
			c.last = r
			c.failed = true
			failed = f(r)
			c.failed = failed != nil
		}
		return failed == nil
	}
	if c.failed && s.closed.Load() {
		return ErrSubscriptionClosed
	}
	// If f has failed for the last record, give it that record again before the iteration continues.
	if !c.failed || handle(c.last, context.Cause(ctx)) {
		s.iterateLocked(ctx, nil, handle)
	}
	return failed
}

// advance moves to the next batch, in this frame or a later one. The
// caller must yield an error. If final is true, the iteration then ends.
func (c *cursor) advance(ctx context.Context, left *backlog) (final bool, err error) {
	if c.s.closed.Load() {
		c.dropFrame()
		c.dropTaken()
		return true, ErrSubscriptionClosed
	}
	if c.inBatch {
		c.inBatch = false
		if err := c.it.Err(); err != nil {
			return false, c.unreadable(err)
		}
		c.base += uint64(c.batch.Span)
	}
	// Take the next batch of the run, or else the next run of the frame, or else the next frame.
	for {
		switch {
		case ctx.Err() != nil:
			return true, context.Cause(ctx)
		case len(c.batches) > 0:
			if err := c.nextBatch(); err != nil {
				if err = c.damaged(err); err != nil {
					return false, err
				}
			}
			if c.inBatch {
				return false, nil
			}
		case len(c.runs) > 0:
			c.run, c.runs, err = wire.NextRun(c.runs)
			if err != nil {
				if err = c.damaged(err); err != nil {
					return false, err
				}
				continue
			}
			c.base = c.run.Base
			c.batches = c.run.Batches
		default:
			c.finishFrame()
			if left != nil {
				if final, err := left.check(ctx); err != nil {
					return final, err
				}
			}
			if final, err := c.nextFrame(ctx); err != nil {
				if left != nil {
					left.note(err)
				}
				return final, err
			}
		}
	}
}

// nextBatch begins the next batch of the run. It skips a batch that was delivered completely.
func (c *cursor) nextBatch() (err error) {
	c.batch, err = wire.ParseBatch(c.batches)
	if err != nil {
		return err
	}
	if err := c.batch.Verify(); err != nil {
		return err
	}
	c.batches = c.batches[len(c.batch.Bytes):]
	if c.base+uint64(c.batch.Span) <= c.pos.next.Load() {
		c.base += uint64(c.batch.Span)
		return nil
	}
	raw, err := c.batch.Raw(c.scratch)
	if err != nil {
		return c.unreadable(err)
	}
	if c.batch.Compressed() && c.s.lent {
		c.scratch = raw
	}
	c.it = c.batch.Iterate(raw)
	c.inBatch = true
	return nil
}

// nextFrame waits for a frame and begins to read it.
func (c *cursor) nextFrame(ctx context.Context) (final bool, err error) {
	it, err := c.take(ctx)
	if err != nil {
		return true, c.s.checkBeyondEnd(ctx, err)
	}
	if it.err != nil {
		if it.size > 0 { // REMOVALS uses credit
			c.s.consumed(it)
		}
		c.s.positions.noteDeletion(it.err)
		return false, it.err
	}
	runs, err := c.header.Decode(it.body)
	if err != nil {
		panic("client: a RECORDS frame that the reader accepted does not decode: " + err.Error())
	}
	key := partitionKey{c.header.Stream, c.header.Partition}
	if c.pos == nil || c.pos.key != key {
		pos := c.s.positions.get(key)
		// This is the first frame of a partition that did not exist when the subscription began.
		if pos == nil {
			name, ok := c.s.c.streamName(ctx, key.stream)
			if !ok && ctx.Err() != nil {
				c.putBack(it)
				return true, context.Cause(ctx)
			}
			pos = c.s.positions.add(key, name, c.header.First)
			pos.created.Store(c.s.c.topology.created(key.stream))
			pos.noteEnd(wire.PartitionInfo{})
		}
		c.pos = pos
	}
	if err := c.checkRestored(ctx, &it); err != nil {
		c.putBack(it)
		return true, err
	}
	c.pos.notePassing(it.arrived)
	if c.header.First > c.pos.next.Load() { // a batch may begin before First
		c.pos.next.Store(c.header.First)
	}
	c.frame = it
	c.runs = runs
	return false, nil
}

// putBack undoes the last take, so that the next iteration gets the frame again.
func (c *cursor) putBack(it item) {
	c.at--
	c.taken[c.at] = it
}

// finishFrame ends the current frame. The frame may cover more
// offsets than its records have, because the filter left records out.
func (c *cursor) finishFrame() {
	if c.frame.buf != nil {
		if next := c.header.Next; next > c.pos.next.Load() {
			c.pos.next.Store(next)
		}
		c.dropFrame()
	}
}

// dropFrame frees the current frame and counts it as consumed.
func (c *cursor) dropFrame() {
	if c.frame.buf == nil {
		return
	}
	if c.s.lent { // otherwise the records use the buffer
		c.frame.buf.free()
	}
	c.s.consumed(c.frame)
	c.frame = item{}
	c.runs = nil
	c.batches = nil
	c.inBatch = false
	if c.s.memory.Memory != nil { // an idle reader keeps no frame alive
		c.run = wire.Run{}
		c.batch = wire.Batch{}
		c.it = wire.Iterator{}
		c.record = wire.Record{}
		c.subject.seen = nil
	}
}

// take returns the next frame or error. It waits if there is none.
func (c *cursor) take(ctx context.Context) (item, error) {
	s := c.s
	for {
		if c.at < len(c.taken) {
			it := c.taken[c.at]
			c.taken[c.at] = item{}
			c.at++
			return it, nil
		}
		s.mu.Lock()
		if len(s.queue) > 0 {
			c.taken, s.queue = s.queue, c.taken[:0]
			c.at = 0
			s.mu.Unlock()
			continue
		}
		if s.memory.Memory != nil {
			// Under a memory limit, an idle subscription keeps no slices.
			c.taken = nil
			s.queue = nil
			c.at = 0
		}
		err := s.err
		s.mu.Unlock()
		if err != nil {
			return item{}, err
		}
		select {
		case <-s.wake:
		case <-s.done:
		case <-ctx.Done():
			return item{}, context.Cause(ctx)
		}
	}
}

// damaged handles bytes that fail their checksum or do not decode. The client requests everything after the last
// delivered record again. If the same place fails twice, damaged returns the error that the iteration must yield.
func (c *cursor) damaged(err error) error {
	if unreadable, ok := err.(*unreadableError); ok {
		return unreadable.error
	}
	err = fmt.Errorf("tidewire: records of %s/%d from offset %d on arrived corrupt: %w",
		c.pos.stream, c.header.Partition, c.base, publicError(err))
	again := c.damage.key == c.pos.key && c.damage.offset == c.base
	c.damage.key = c.pos.key
	c.damage.offset = c.base
	c.s.c.cfg.logger.Warn("requesting corrupt records again", "error", err)
	c.dropFrame()
	c.dropTaken()
	c.s.restart()
	if again {
		return err
	}
	return nil
}

// unreadable handles a batch with a correct checksum whose records do not
// decode: its producer encoded them wrongly. Reading continues after the batch.
func (c *cursor) unreadable(err error) error {
	end := c.base + uint64(c.batch.Span)
	err = fmt.Errorf("tidewire: the records of %s/%d from offset %d to %d were published malformed: %w",
		c.pos.stream, c.header.Partition,
		max(c.base, c.pos.next.Load()), end-1, publicError(err))
	c.base = end
	c.pos.see(&c.run)
	c.pos.next.Store(max(end, c.pos.next.Load()))
	return &unreadableError{err}
}

type unreadableError struct{ error }

func (e *unreadableError) Unwrap() error { return e.error }

// dropTaken frees the frames that the cursor has taken from the queue and has not read.
func (c *cursor) dropTaken() {
	for ; c.at < len(c.taken); c.at++ {
		it := c.taken[c.at]
		c.taken[c.at] = item{}
		it.buf.free()
		c.s.consumed(it)
	}
}
