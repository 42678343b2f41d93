package nats

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// consumer delivers the records of a stream. One goroutine does all its work; others give it things to do with do.
type consumer struct {
	stream  *stream
	name    string
	created time.Time
	log     *zap.Logger
	shown   atomic.Pointer[consumerConfig] // config, for other goroutines

	inbox struct {
		sync.Mutex
		work  []func()
		ended bool
		wake  chan struct{}
	}

	// Only the goroutine uses these fields, and cursor under stream.mu.
	config   *consumerConfig
	cursor   cursor
	reader   Reader
	ahead    []*record // was read and not delivered yet; ascending
	through  uint64    // the reader has passed all records below this offset
	sent     uint64    // deliveries so far
	last     uint64    // sequence of the last record that was delivered for the first time
	pending  map[uint64]*delivery
	again    []uint64  // offsets of pending records to be delivered again, in order
	due      time.Time // no record of pending is due before
	waiting  []*pull
	push     push
	used     time.Time // when somebody last used it
	progress progress
	over     bool
	removed  bool // somebody has removed it
}

// place is a position, for a client.
type place struct {
	Consumer uint64     `json:"consumer_seq"`
	Stream   uint64     `json:"stream_seq"`
	Active   *time.Time `json:"last_active,omitempty"`
}

// delivery is a record that a client has and has not acknowledged.
type delivery struct {
	number uint64 // of its first delivery
	count  int    // how often it was delivered
	due    time.Time
	queued bool // it stands in again
}

func newConsumer(s *stream, c *consumerConfig, created time.Time) *consumer {
	k := &consumer{stream: s, name: c.Name, config: c, created: created, pending: make(map[uint64]*delivery), used: time.Now(),
		log: s.server.log.With(zap.String("stream", s.log.Stream().Name), zap.String("consumer", c.Name))}
	k.inbox.wake = make(chan struct{}, 1)
	return k
}

// do has the consumer's goroutine call f. It returns false if the consumer has ended. It does not wait.
func (k *consumer) do(f func()) bool {
	k.inbox.Lock()
	defer k.inbox.Unlock()
	if k.inbox.ended {
		return false
	}
	k.inbox.work = append(k.inbox.work, f)
	signal(k.inbox.wake)
	return true
}

// ask has the consumer's goroutine call f, and waits until it has. It returns false if the consumer has ended.
func (k *consumer) ask(f func()) bool {
	done := make(chan struct{})
	if !k.do(func() { f(); close(done) }) {
		return false
	}
	<-done
	return true
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// wake has the consumer look for new records.
func (k *consumer) wake() { signal(k.inbox.wake) }

// run does the consumer's work until it ends.
func (k *consumer) run() {
	defer k.stop()
	defer k.stream.log.Follow(k.wake)()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for !k.over {
		k.inbox.Lock()
		work := k.inbox.work
		k.inbox.work = nil
		k.inbox.Unlock()
		for _, f := range work {
			f()
		}
		if k.over {
			return
		}
		next := k.serve()
		timer.Reset(max(time.Until(next), 0))
		select {
		case <-k.inbox.wake:
		case <-timer.C:
		case <-k.stream.server.ctx.Done():
			return
		}
	}
}

// stop releases everything, and tells the clients that wait.
func (k *consumer) stop() {
	k.inbox.Lock()
	k.inbox.ended = true
	work := k.inbox.work
	k.inbox.Unlock()
	k.over = true
	for _, f := range work { // somebody may wait for it
		f()
	}
	why := "409 Leadership Change" // clients ask again, and find the consumer where it is then
	if st := k.stream.log.Stream(); k.removed || k.stream.server.node.Catalog().Stream(st.Name) == nil {
		why = "409 Consumer Deleted"
	}
	for _, p := range k.waiting {
		p.end(why)
	}
	k.waiting = nil
	if k.reader != nil {
		k.reader.Close()
	}
	k.stream.mu.Lock()
	if k.stream.index != nil {
		delete(k.stream.index.cursors, &k.cursor)
	}
	if k.stream.consumers[k.name] == k {
		delete(k.stream.consumers, k.name)
	}
	k.stream.mu.Unlock()
	k.stream.server.mu.Lock()
	delete(k.stream.server.pushing, k)
	k.stream.server.mu.Unlock()
}

// serve delivers what can be delivered now, and returns when there is something to do by itself.
func (k *consumer) serve() (next time.Time) {
	now := time.Now()
	if k.stream.log.Gone() || !k.stream.log.Leads() {
		k.over = true
		return now
	}
	if k.expired(now) {
		if k.config.Durable == "" {
			k.over, k.removed = true, true
			return now
		}
		k.used = now
		k.stream.server.done.Go(func() {
			if err := k.remove(); err != nil {
				k.log.Warn("a consumer that nobody uses could not be removed", zap.Error(err))
			}
		})
	}
	k.takeBack(now)
	if err := k.stream.look(func(*index) {}); err != nil {
		k.log.Warn("a consumer cannot read its stream, and tries again", zap.Error(err))
		return now.Add(time.Second)
	}
	if k.config.DeliverTo != "" {
		k.pushAll(now)
	} else {
		k.pullAll(now)
	}
	k.progress.flush(k, now)
	return k.nextTime(now)
}

// expired reports whether a consumer that ends by itself was not used for long enough.
func (k *consumer) expired(now time.Time) bool {
	if k.config.Inactive == 0 || now.Sub(k.used) < k.config.Inactive {
		return false
	}
	k.forget()
	if len(k.waiting) > 0 || k.config.DeliverTo != "" && k.listens() {
		k.used = now
		return false
	}
	return true
}

// nextTime returns when the consumer has to do something, if nothing happens before.
func (k *consumer) nextTime(now time.Time) time.Time {
	next := now.Add(time.Minute)
	sooner := func(t time.Time) {
		if !t.IsZero() && t.Before(next) {
			next = t
		}
	}
	sooner(k.due)
	for _, p := range k.waiting {
		sooner(p.expires)
		sooner(p.beat)
	}
	if k.config.Inactive > 0 {
		sooner(k.used.Add(k.config.Inactive + time.Millisecond))
	}
	sooner(k.push.beat)
	sooner(k.progress.due)
	return next
}

// takeBack finds the records that were not acknowledged in time.
func (k *consumer) takeBack(now time.Time) {
	if k.due.IsZero() || k.due.After(now) {
		return
	}
	var late []uint64
	k.due = time.Time{}
	for offset, d := range k.pending {
		switch {
		case d.queued:
		case !d.due.After(now):
			late = append(late, offset)
		case k.due.IsZero() || d.due.Before(k.due):
			k.due = d.due
		}
	}
	slices.Sort(late)
	for _, offset := range late {
		k.redeliver(offset)
	}
}

// redeliver has a record be delivered again, unless it was delivered often enough.
func (k *consumer) redeliver(offset uint64) {
	d := k.pending[offset]
	if k.config.MaxDeliver > 0 && d.count >= k.config.MaxDeliver {
		k.finish(offset)
		return
	}
	d.queued = true
	k.again = append(k.again, offset)
}

// next returns the next record to deliver, and how many are left after it. It returns none if there is none, or if too many are not acknowledged.
func (k *consumer) next() (r *record, left uint64) {
	for len(k.again) > 0 {
		offset := k.again[0]
		if r = k.single(offset); r != nil {
			return r, k.left()
		}
		k.finish(offset) // the stream has deleted it
	}
	for {
		if k.full() {
			return nil, 0
		}
		k.stream.mu.Lock()
		offset, left, ok := k.stream.index.take(&k.cursor)
		k.stream.mu.Unlock()
		if !ok {
			return nil, 0
		}
		if r = k.read(offset); r != nil {
			return r, left
		}
	}
}

// full reports whether clients have to acknowledge something before they get new records.
func (k *consumer) full() bool {
	return k.config.Ack != "none" && k.config.MaxAckPending > 0 && len(k.pending) >= k.config.MaxAckPending
}

// giveBack undoes next.
func (k *consumer) giveBack(r *record) {
	if len(k.again) > 0 && k.again[0] == r.offset {
		return
	}
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	if k.stream.index.at(r.offset) == 0 { // it was deleted meanwhile
		return
	}
	k.cursor.only = slices.Insert(k.cursor.only, 0, r.offset)
	k.cursor.left++
	k.ahead = slices.Insert(k.ahead, 0, r)
}

func (k *consumer) left() uint64 {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	return k.cursor.left
}

// single reads one record. It returns nil if the record is gone.
func (k *consumer) single(offset uint64) (r *record) {
	if _, err := k.stream.log.At(offset, func(found *Record) { r = copyOf(found) }); err != nil {
		k.log.Warn("a record cannot be read", zap.Uint64("offset", offset), zap.Error(err))
	}
	return r
}

// read returns the record at an offset, which is above those that it returned before, and reads further ones ahead. It returns nil if the record is
// gone.
func (k *consumer) read(offset uint64) *record {
	passed := 0
	for passed < len(k.ahead) && k.ahead[passed].offset < offset {
		passed++
	}
	if k.ahead = k.ahead[passed:]; len(k.ahead) == 0 && offset >= k.through || offset < k.through && len(k.ahead) == 0 {
		k.fill(offset)
	}
	if len(k.ahead) == 0 || k.ahead[0].offset != offset {
		return nil
	}
	r := k.ahead[0]
	k.ahead = k.ahead[1:]
	return r
}

// farAhead is how many records the reader passes rather than looking for a place in the log.
const farAhead = 1 << 10

// fill reads records from an offset on.
func (k *consumer) fill(offset uint64) {
	if k.reader == nil {
		k.reader = k.stream.log.Reader(offset)
	} else if offset < k.through || offset > k.through+farAhead {
		k.reader.Seek(offset)
	}
	k.through, k.ahead = offset, nil
	for k.through <= offset {
		before := k.through
		next, err := k.reader.Next(func(r *Record) {
			if r.Offset >= offset && k.cursor.want.matches(string(r.Subject)) {
				k.ahead = append(k.ahead, copyOf(r))
			}
		})
		if k.through = next; err != nil || next == before {
			if err != nil {
				k.log.Warn("records cannot be read", zap.Error(err))
			}
			return
		}
	}
}

// hand makes the reply subject of a delivery, and notes the delivery.
func (k *consumer) hand(r *record, left uint64, now time.Time) (ack []byte) {
	k.sent++
	d := k.pending[r.offset]
	if d == nil {
		d = &delivery{number: k.sent}
		k.last = max(k.last, sequence(r.offset))
	}
	d.count++
	if d.queued {
		d.queued = false
		k.again = k.again[1:]
	}
	if k.config.Ack != "none" {
		k.pending[r.offset] = d
		k.extend(d, now.Add(k.config.wait(d.count)))
	} else {
		k.progress.done(r.offset)
	}
	k.used = now
	b := append(make([]byte, 0, 120), ackPrefix...)
	b = append(append(b, k.stream.log.Stream().Name...), '.')
	b = append(append(b, k.name...), '.')
	for _, n := range []uint64{uint64(d.count), sequence(r.offset), k.sent, uint64(r.time.UnixNano())} {
		b = append(strconv.AppendUint(b, n, 10), '.')
	}
	return strconv.AppendUint(b, left, 10)
}

// extend sets until when a client has a record.
func (k *consumer) extend(d *delivery, until time.Time) {
	if d.due = until; k.due.IsZero() || until.Before(k.due) {
		k.due = until
	}
}

// wait is how long a client may take for a record that it has got for so many times.
func (c *consumerConfig) wait(deliveries int) time.Duration {
	if len(c.Backoff) > 0 {
		return c.Backoff[min(deliveries, len(c.Backoff))-1]
	}
	return c.AckWait
}

// finish notes that a record is done.
func (k *consumer) finish(offset uint64) {
	d := k.pending[offset]
	if d == nil {
		return
	}
	delete(k.pending, offset)
	if d.queued {
		k.again = slices.DeleteFunc(k.again, func(o uint64) bool { return o == offset })
	}
	k.progress.done(offset)
}

// floor returns up to where all is done.
func (k *consumer) floor() place {
	floor := place{Consumer: k.sent, Stream: k.last}
	for offset, d := range k.pending {
		if offset < floor.Stream {
			floor.Stream, floor.Consumer = offset, d.number-1
		}
	}
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	if len(k.cursor.only) > 0 { // they were given out by a leader before this one
		floor.Stream = min(floor.Stream, k.cursor.only[0])
	}
	return floor
}
