package nats

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
)

// consumer delivers the records of a stream. One goroutine does all its work; others give it things to do with do.
type consumer struct {
	stream  *stream
	name    string
	created time.Time
	log     *zap.Logger
	shown   atomic.Pointer[jsapi.ConsumerConfig] // config, for other goroutines
	removed atomic.Bool                          // somebody has removed it, or it has expired
	stopped chan struct{}                        // closed when it has ended
	use     use
	state   *quota.Account
	transit *quota.Account // ahead and reader

	inbox struct {
		sync.Mutex
		work  []func()
		ended bool
		wake  chan struct{}
	}

	// Only the goroutine uses these fields, and cursor under stream.mu.
	config   *jsapi.ConsumerConfig
	cursor   index.Cursor
	reader   Reader
	ahead    []*record  // was read and not delivered yet; ascending
	through  uint64     // where the reader is: it has passed all records below this offset, and no others
	erasures uint64     // ErasingLog.Erasures when ahead was read
	lost     index.Loss // the last records that the reader found lost
	sent     uint64     // deliveries so far
	last     uint64     // sequence of the last record that was delivered for the first time
	pending  map[uint64]*delivery
	again    []uint64  // offsets of pending records to be delivered again, in order
	due      time.Time // no record of pending is due before
	retry    time.Time // when it tries again to read a record; zero: reading works
	waiting  []*pull
	push     push
	used     time.Time // when somebody last used it
	progress progress
	untold   index.Loss // no client knows of it yet
	over     bool
	resumed  uint64 // an earlier leader may have delivered the records below this offset

	baseBytes  int64 // of the consumer with its settings
	aheadBytes int64 // of ahead when it was read
}

// delivery is a record that a client has and has not acknowledged.
type delivery struct {
	number uint64 // of its first delivery
	count  int    // how often it was delivered
	due    time.Time
	queued bool // it stands in again
}

func newConsumer(s *stream, c *jsapi.ConsumerConfig, created time.Time) *consumer {
	k := &consumer{stream: s, name: c.Name, config: c, created: created, pending: make(map[uint64]*delivery), used: time.Now(), stopped: make(chan struct{}),
		log: s.server.log.With(zap.String("stream", s.log.Stream().Name), zap.String("consumer", c.Name))}
	k.state, k.transit, k.baseBytes = s.server.consumers.Part(), s.server.memory.Transit.Open(), consumerBytes+configSize(c)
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
	defer close(k.stopped)
	defer k.stop()
	defer k.stream.log.Follow(k.wake)()
	defer k.showUse()()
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
		k.count()
		k.noteUse()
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
	if !k.removed.Load() {
		k.progress.keepRest(k)
	}
	for _, p := range k.waiting {
		p.end(k.whyEnded())
	}
	k.waiting = nil
	k.state.Close()
	k.transit.Close()
	if k.reader != nil {
		k.reader.Close()
	}
	k.stream.mu.Lock()
	if k.stream.index != nil {
		delete(k.stream.index.Cursors, &k.cursor)
	}
	if k.stream.consumers[k.name] == k {
		delete(k.stream.consumers, k.name)
	}
	k.stream.mu.Unlock()
	k.stream.server.mu.Lock()
	delete(k.stream.server.pushing, k)
	k.stream.server.mu.Unlock()
}

// leaderChanged is the status after which clients ask again, and find the consumer where it is then.
const leaderChanged = "409 Leadership Change"

// whyEnded returns the status for clients that want records of a consumer that has ended.
func (k *consumer) whyEnded() string {
	if k.removed.Load() || k.stream.server.node.Catalog().Stream(k.stream.log.Stream().Name) == nil {
		return "409 Consumer Deleted"
	}
	return leaderChanged
}

// errEnded returns the error for a request to a consumer that has ended. A client gives up a consumer that is "not found", so only a removed one is.
func (k *consumer) errEnded() error {
	if k.whyEnded() == leaderChanged {
		return jsapi.ErrMoved
	}
	return jsapi.ErrNoConsumer
}

// serve delivers what can be delivered now, and returns when there is something to do by itself.
func (k *consumer) serve() (next time.Time) {
	now := time.Now()
	if k.stream.log.Gone() || !k.stream.log.Leads() || k.stream.followed.Load() {
		k.over = true
		return now
	}
	if k.expired(now) {
		if !k.config.Kept(k.stream.config()) {
			k.over = true
			k.removed.Store(true)
			return now
		}
		k.used = now
		k.stream.server.done.Go(func() {
			if err := k.remove(); err != nil {
				k.log.Warn("a consumer that nobody uses could not be removed", zap.Error(err))
			}
		})
	}
	if !k.retry.After(now) {
		k.retry = time.Time{}
	}
	k.takeBack(now)
	if k.retry.IsZero() {
		k.pause(k.stream.look(func(*index.Index) {}))
	}
	k.followRetention(now)
	if k.full() {
		k.dropDeleted()
	}
	if k.config.DeliverTo != "" {
		k.pushAll(now)
	} else {
		k.pullAll(now)
	}
	k.progress.flush(k, now)
	return k.nextTime(now)
}

// pause has the consumer deliver nothing for a while if its stream cannot be read. It still takes acks and ends requests.
func (k *consumer) pause(err error) {
	if err != nil {
		k.log.Warn("a consumer cannot read its stream, and tries again", zap.Error(err))
		k.retry = time.Now().Add(time.Second)
	}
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
	sooner(k.retry)
	for _, p := range k.waiting {
		sooner(p.expires)
		sooner(p.beat)
	}
	if k.config.Inactive > 0 {
		sooner(k.used.Add(k.config.Inactive + time.Millisecond))
	}
	sooner(k.push.beat)
	if !k.progress.keeping { // otherwise the end of that wakes the consumer
		sooner(k.progress.due)
	}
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
		k.noteFailure(offset, "no answer within the ack wait")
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

// next returns the next record to deliver, and how many are left after it. It returns none if there is none, if too many are not acknowledged, or
// if the log cannot be read at present.
func (k *consumer) next() (r *record, left uint64) {
	for k.retry.IsZero() {
		var err error
		if len(k.again) > 0 {
			offset := k.again[0]
			r, err = k.single(offset)
			if err = k.passLost(offset, err); r == nil && err == nil { // the stream has deleted it
				k.finish(offset)
			}
			left = k.left()
		} else {
			if k.full() || len(k.pending) > 0 && k.state.Take(deliveryBytes) != nil { // an ack makes room
				return nil, 0
			}
			k.stream.mu.Lock()
			from := k.cursor.Next
			offset, after, ok := k.stream.index.Take(&k.cursor)
			k.untold.Add(k.stream.index.LostIn(from, k.cursor.Next))
			k.stream.mu.Unlock()
			if !ok {
				return nil, 0
			}
			r, err = k.read(offset)
			if err = k.passLost(offset, err); err != nil {
				k.untake(offset)
			}
			left = after
		}
		if k.pause(err); r != nil {
			return r, left
		}
	}
	return nil, 0
}

// full reports whether clients have to acknowledge something before they get new records.
func (k *consumer) full() bool {
	return k.config.Ack != "none" && k.config.MaxAckPending > 0 && len(k.pending) >= k.config.MaxAckPending
}

// dropDeleted stops waiting for the acks of records that the stream no longer has.
func (k *consumer) dropDeleted() {
	var gone []uint64
	k.stream.mu.Lock()
	for offset := range k.pending {
		if k.stream.index.At(offset) == 0 {
			gone = append(gone, offset)
		}
	}
	k.stream.mu.Unlock()
	for _, offset := range gone {
		k.finish(offset)
	}
}

// giveBack undoes next.
func (k *consumer) giveBack(r *record) {
	if len(k.again) > 0 && k.again[0] == r.offset {
		return
	}
	if k.untake(r.offset) {
		k.ahead = slices.Insert(k.ahead, 0, r)
	}
}

// untake makes a record the next one of the cursor again. It returns false if the record was deleted meanwhile.
func (k *consumer) untake(offset uint64) bool {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	if k.stream.index.At(offset) == 0 {
		return false
	}
	k.cursor.Only = slices.Insert(k.cursor.Only, 0, offset)
	k.cursor.Left++
	return true
}

func (k *consumer) left() uint64 {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	return k.cursor.Left
}

// single reads one record. It returns nil if the record is gone.
func (k *consumer) single(offset uint64) (r *record, err error) {
	k.stream.mu.Lock()
	visible := k.stream.index.At(offset) != 0
	k.stream.mu.Unlock()
	if visible {
		_, err = k.stream.log.At(offset, func(found *Record) { r = copyOf(found) })
	}
	return r, err
}

// read returns the record at an offset, which is above those that it returned before, and reads further ones ahead. It returns nil if the record is
// gone.
func (k *consumer) read(offset uint64) (*record, error) {
	erasing, erases := k.stream.log.(ErasingLog)
	if erases {
		if now := erasing.Erasures(); now != k.erasures { // what was read ahead may be erased
			k.erasures, k.ahead = now, nil
		}
	}
	if offset >= k.lost.Start && offset < k.lost.End {
		return nil, ErrLost
	}
	passed := 0
	for passed < len(k.ahead) && k.ahead[passed].offset < offset {
		passed++
	}
	if k.ahead = k.ahead[passed:]; len(k.ahead) == 0 || k.ahead[0].offset > offset {
		if err := k.fill(offset); err != nil {
			return nil, err
		}
	}
	if len(k.ahead) == 0 || k.ahead[0].offset != offset {
		return nil, nil
	}
	r := k.ahead[0]
	k.ahead = k.ahead[1:]
	if erases && r.ttl > 0 && r.time.UnixMilli()+r.ttl <= erasing.ExpiryTime() { // the log says what is left of it
		return k.single(offset)
	}
	return r, nil
}

// farAhead is how many records the reader passes rather than looking for a place in the log.
const farAhead = 1 << 10

// fill reads records from an offset on.
func (k *consumer) fill(offset uint64) error {
	if k.reader == nil {
		k.reader, k.through = k.stream.log.Reader(offset), offset
	} else if offset < k.through || offset > k.through+farAhead {
		k.reader.Seek(offset)
		k.through = offset
	}
	k.ahead, k.aheadBytes = nil, 0
	for k.through <= offset {
		before := k.through
		next, err := k.reader.Next(func(r *Record) {
			if r.Offset >= offset && k.cursor.Want.Matches(string(r.Subject)) {
				k.ahead = append(k.ahead, copyOf(r))
				k.aheadBytes += recordBytes + int64(protocol.SizeOf(r.Record))
			}
		})
		if errors.Is(err, ErrLost) && next > before {
			if k.through, k.lost = next, (index.Loss{Start: before, End: next}); offset < next {
				return err
			}
			continue
		}
		if err != nil {
			k.reader.Close()
			k.reader, k.ahead = nil, nil
			return err
		}
		if k.through = next; next == before {
			break
		}
	}
	return nil
}

// offer returns the message with which a record would be delivered now, without its recipients.
func (k *consumer) offer(r *record, left uint64) message {
	m := message{shown: r.subject, head: r.head, data: r.data}
	if k.config.HeadersOnly {
		m.head, m.data = protocol.WithHeader(r.head, "Nats-Msg-Size", strconv.Itoa(len(r.data))), nil
	}
	m.head = k.withMissed(m.head)
	count := 1
	if d := k.pending[r.offset]; d != nil {
		count += d.count
	}
	b := append(make([]byte, 0, 120), ackPrefix...)
	b = append(append(b, k.stream.log.Stream().Name...), '.')
	b = append(append(b, k.name...), '.')
	for _, n := range []uint64{uint64(count), sequence(r.offset), k.sent + 1, uint64(r.time.UnixNano())} {
		b = append(strconv.AppendUint(b, n, 10), '.')
	}
	m.reply = strconv.AppendUint(b, left, 10)
	return m
}

// hand notes that a record is delivered.
func (k *consumer) hand(r *record, now time.Time) {
	k.sent++
	k.toldMissed(now)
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
		k.extend(d, now.Add(k.config.Wait(d.count)))
	} else {
		k.progress.acknowledged(k, r.offset)
		k.progress.done(r.offset)
	}
	k.used = now
}

// extend sets until when a client has a record.
func (k *consumer) extend(d *delivery, until time.Time) {
	if d.due = until; k.due.IsZero() || until.Before(k.due) {
		k.due = until
	}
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
func (k *consumer) floor() jsapi.Place {
	floor := jsapi.Place{Consumer: k.sent, Stream: k.last}
	for offset, d := range k.pending {
		if offset < floor.Stream {
			floor.Stream, floor.Consumer = offset, d.number-1
		}
	}
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	if len(k.cursor.Only) > 0 { // they were given out by a leader before this one
		floor.Stream = min(floor.Stream, k.cursor.Only[0])
	}
	return floor
}
