package nats

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// consumer is a running JetStream consumer, which delivers the records of a stream. One goroutine does all its work;
// other goroutines give it work through its mailbox.
type consumer struct {
	stream   *stream
	name     string
	log      *zap.Logger
	settings atomic.Pointer[jsapi.Kept] // the current settings, for other goroutines
	id       atomic.Uint64              // in the partition; 0: it is only in memory
	use      atomic.Pointer[external.Use]
	removed  atomic.Bool   // somebody has removed it, or it has expired
	stopped  chan struct{} // closed when it has ended
	state    *memory.Account
	transit  *memory.Account // for the records in ahead and for reader
	mailbox  *mailbox

	// Only the goroutine uses these fields.
	config        *jsapi.ConsumerConfig
	ledger        *ledger.Ledger
	pace          ledger.Pace
	reader        streamrules.Reader  // stops at large records
	turn          large.Turn          // for the next large record
	ahead         []*messages.Message // was read and not delivered yet; ascending
	through       uint64              // where the reader is: it has passed all records below this offset, and no others
	erasures      uint64              // Log.Erasures when ahead was read
	lost          subjectindex.Loss   // the last records that the reader found lost
	retry         time.Time           // it delivers nothing before; zero: it does not wait
	covering      bool                // it delivers nothing until another goroutine has indexed its backlog
	waiting       []*pull
	push          push
	used          time.Time // when somebody last used it
	ackLimitNoted time.Time // when noteAckLimit last reported
	progress      progress
	advisories    []advisory
	ended         bool

	owned      bool  // the memory accounts are charged to a client: see ownAccounts
	baseBytes  int64 // of the consumer with its settings
	aheadBytes int64 // of ahead when it was read
}

func newConsumer(s *stream, known *jsapi.Kept) *consumer {
	c := known.Config
	name := s.log.Stream().Name
	k := &consumer{
		stream:  s,
		name:    c.Name,
		ledger:  ledger.New(s.mu, c),
		used:    time.Now(),
		stopped: make(chan struct{}),
		log:     s.server.log.With(zap.String("stream", name), zap.String("consumer", c.Name)),
	}
	k.state = s.server.Memory.State.Open().For(unowned)
	k.transit = s.server.Memory.Transit.Open()
	k.mailbox = newMailbox()
	if known.Maker != nil {
		k.ownAccounts(known.Maker.Name)
	}
	k.ledger.Exhausted = func(offset uint64, deliveries int) {
		k.giveUp(jsapi.Exhausted(s.name, c.Name, offset, deliveries), "max_deliver is reached", "", func() {
			k.ledger.GiveUp(offset)
		})
	}
	k.turn = large.Turn{Pool: s.server.largeOut, Wake: k.wake}
	k.configure(known)
	return k
}

// configure has the consumer work with other settings.
func (k *consumer) configure(known *jsapi.Kept) {
	k.config = known.Config
	k.baseBytes = consumerBytes + configSize(known.Config)
	k.ahead = nil
	k.retry = time.Time{}
	k.settings.Store(known)
	k.ledger.Configure(k.config)
	k.pace.Forgive()
	k.push.rights = k.stream.server.creatorRights(known.Maker)
}

// signal puts an item into c, unless c is full.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// wake has the consumer look for new records.
func (k *consumer) wake() { k.mailbox.signal() }

// run does the consumer's work until it ends.
func (k *consumer) run() {
	defer close(k.stopped)
	defer k.stop()
	defer k.stream.log.part.Followers.Add(k.wake)()
	k.noteUse()
	defer k.stream.kept().watch(k.name, &k.use)()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for !k.ended {
		k.mailbox.run()
		if k.ended {
			return
		}
		next := k.serve()
		k.turn.Rest()
		k.count()
		k.noteUse()
		timer.Reset(max(time.Until(next), 0))
		select {
		case <-k.mailbox.wake:
		case <-timer.C:
		case <-k.stream.server.ctx.Done():
			return
		}
	}
}

// stop releases everything, and tells the clients that wait.
func (k *consumer) stop() {
	k.ended = true
	k.mailbox.end()
	if !k.removed.Load() {
		k.storeNow() // this succeeds if the node stops, and fails if it has lost the leadership
	}
	for _, p := range k.waiting {
		k.release(p)
	}
	k.waiting = nil
	k.state.Close()
	k.transit.Close()
	k.turn.Close()
	if k.reader != nil {
		k.reader.Close()
	}
	k.ledger.Close()
	k.stream.mu.Lock()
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

// deleted reports whether a consumer that has ended is gone for good.
func (k *consumer) deleted() bool {
	s := k.stream
	return k.removed.Load() ||
		s.server.Catalog.State().Stream(s.log.Stream().Name) == nil ||
		(k.id.Load() != 0 && s.log.Leads() && s.kept().state(k.name) == nil)
}

// release ends a pull request because the consumer has ended.
func (k *consumer) release(p *pull) {
	switch {
	case k.deleted():
		p.end("409 Consumer Deleted")
	case k.stream.server.stopping() && !p.conn.inside: // the client of another node stays connected, and has to ask again
		p.endUnfinished("409 Server Shutdown")
	default:
		p.end(leaderChanged)
	}
}

// errEnded returns the error for a request to a consumer that has ended. Only a deleted consumer is "not found",
// because clients stop using a consumer after that error.
func (k *consumer) errEnded() error {
	if k.deleted() {
		return jsapi.ErrNoConsumer
	}
	return jsapi.ErrMoved
}

// serve delivers what can be delivered now, and returns the time at which the consumer's next timer is due.
func (k *consumer) serve() (next time.Time) {
	now := time.Now()
	s := k.stream
	mustEnd := s.held.Stale() || !s.log.Leads() || s.followed.Load() ||
		(k.id.Load() == 0 && s.config().Retention != "limits")
	if mustEnd {
		k.ended = true
		return now
	}
	if k.expired(now) {
		k.used = now
		k.stream.server.done.Go(func() {
			k.stream.creating.Lock()
			defer k.stream.creating.Unlock()
			if err := k.remove(); err != nil {
				k.log.Warn("a consumer that nobody uses could not be removed", zap.Error(err))
			}
		})
	}
	if !k.retry.After(now) {
		k.retry = time.Time{}
		if from := k.needs(k.config); k.cover(from) {
			k.backOff(k.stream.held.LookFrom(from, nil))
			now = time.Now()
		}
	}
	if pause := k.config.Pause(now); pause.Paused {
		k.retry = pause.Until
	} else if k.id.Load() != 0 && k.stream.log.Stream().ReadOnly != nil {
		// The other cluster would deliver these records again.
		k.retry = now.Add(time.Second)
	}
	k.ledger.Follow()
	k.ledger.TakeBack(now)
	if k.config.DeliverTo != "" {
		k.pushAll(now)
	} else {
		k.pullAll(now)
	}
	k.flush(now)
	return k.nextTime(now)
}

// backOff has the consumer deliver nothing for a while if its stream cannot be read. It still takes acks and ends requests.
func (k *consumer) backOff(err error) {
	if err != nil {
		k.log.Warn("a consumer cannot read its stream, and tries again", zap.Error(err))
		k.retry = time.Now().Add(time.Second)
	}
}

// hasListener reports whether a client waits for records.
func (k *consumer) hasListener() bool {
	return len(k.waiting) > 0 || (k.config.DeliverTo != "" && k.listens())
}

// expired reports whether the consumer has been unused for its inactive threshold. A pull consumer counts as used until
// the last ack is due, because its client may still be working.
func (k *consumer) expired(now time.Time) bool {
	if k.config.Inactive == 0 || now.Sub(k.used) < k.config.Inactive {
		return false
	}
	k.dropGonePulls()
	if k.hasListener() || k.config.Pause(now).Paused {
		k.used = now
	} else if held := k.ledger.HeldUntil(); k.config.DeliverTo == "" && held.After(k.used) {
		k.used = held
	}
	return now.Sub(k.used) >= k.config.Inactive
}

// noteUse publishes the consumer's state for operators.
func (k *consumer) noteUse() {
	now := time.Now()
	use := &external.Use{Used: k.used, Failure: k.ledger.OldestFailure(), Halted: k.push.halted}
	if now.Sub(k.used) > time.Second && k.hasListener() {
		use.Used = now
	}
	use.Held, use.Due = k.ledger.Unacked()
	k.use.Store(use)
	k.noteAckLimit(now)
}

// nextTime returns when the consumer has to do something, if nothing happens before.
func (k *consumer) nextTime(now time.Time) time.Time {
	next := now.Add(time.Minute)
	sooner := func(times ...time.Time) {
		for _, t := range times {
			if !t.IsZero() && t.Before(next) {
				next = t
			}
		}
	}
	sooner(k.ledger.Due(), k.retry, k.push.beat, k.progress.due)
	for _, p := range k.waiting {
		sooner(p.expires, p.beat)
	}
	if k.config.Inactive > 0 {
		sooner(k.used.Add(k.config.Inactive).Add(time.Millisecond))
	}
	return next
}

// next returns the next record to deliver, and its message without the recipients. It returns none if there is none, if
// too many are not acknowledged, or if the consumer has to wait.
func (k *consumer) next(now time.Time) (r *messages.Message, m message) {
	for k.retry.IsZero() && !k.covering && len(k.advisories) < maxAdvisories {
		o, ok := k.ledger.Next(func() bool { return k.state.Take(ledger.DeliveryBytes) == nil }) // an ack makes room
		if !ok {
			break
		}
		var err error
		if o.Deliveries > 1 {
			r, err = k.readOne(o.Offset)
		} else {
			r, err = k.read(o.Offset)
		}
		switch lost := errors.Is(err, streamrules.ErrLost); {
		case err == large.ErrWaits:
			k.ledger.GiveBack(o.Offset)
			return nil, m
		case err != nil && !lost:
			k.ledger.GiveBack(o.Offset)
			k.backOff(err)
		case r == nil:
			k.ledger.Pass(o.Offset, lost)
			k.cover(o.Offset) // a backlog that was counted by its offsets may have more gaps
		default:
			m = k.offer(r, o)
			at := k.pace.Earliest(k.config, r.Offset, k.storedAt(r), m.size())
			if !at.After(now) {
				return r, m
			}
			k.giveBack(r)
			k.retry = at
		}
	}
	return nil, m
}

// giveBack undoes next.
func (k *consumer) giveBack(r *messages.Message) {
	r.Hold.Release()
	if k.ledger.GiveBack(r.Offset) && r.Hold == nil {
		k.ahead = slices.Insert(k.ahead, 0, r)
	}
}

// readOne reads one record. It returns nil if the record is gone.
func (k *consumer) readOne(offset uint64) (r *messages.Message, err error) {
	k.stream.mu.Lock()
	visible := !k.stream.index.Gone(offset)
	k.stream.mu.Unlock()
	if !visible {
		return nil, nil
	}
	return messages.Poll(k.stream.log, &k.turn, offset)
}

// read returns the record at an offset, which is above those that it returned before, and reads further ones ahead. It
// returns nil if the record is gone.
func (k *consumer) read(offset uint64) (*messages.Message, error) {
	if now := k.stream.log.Erasures(); now != k.erasures { // what was read ahead may be erased
		k.erasures = now
		k.ahead = nil
	}
	if offset >= k.lost.Start && offset < k.lost.End {
		return nil, streamrules.ErrLost
	}
	passed := 0
	for passed < len(k.ahead) && k.ahead[passed].Offset < offset {
		passed++
	}
	k.ahead = k.ahead[passed:]
	if len(k.ahead) == 0 || k.ahead[0].Offset > offset {
		if err := k.fill(offset); memory.Needs(err) > 0 {
			return k.readOne(offset)
		} else if err != nil {
			return nil, err
		}
	}
	if len(k.ahead) == 0 || k.ahead[0].Offset != offset {
		return nil, nil
	}
	r := k.ahead[0]
	k.ahead = k.ahead[1:]
	if r.TTL > 0 && k.storedAt(r).UnixMilli()+r.TTL <= k.stream.log.part.ExpiryTime() { // the log says what is left of it
		return k.readOne(offset)
	}
	return r, nil
}

// storedAt returns when the age of a record begins.
func (k *consumer) storedAt(r *messages.Message) time.Time {
	if r.TTL == 0 && k.config.Replay != "original" { // nothing depends on it, so the clock is not read
		return r.Time
	}
	return time.UnixMilli(k.stream.held.StoredAt(r.Offset, r.Time.UnixMilli()))
}

// farAhead is how many records the reader skips by reading on. For a longer distance, it seeks.
const farAhead = 1 << 10

// fill reads records from an offset on.
func (k *consumer) fill(offset uint64) error {
	if k.reader == nil {
		k.reader = k.stream.log.Reader(offset)
		k.through = offset
		k.reader.Allow(0)
	} else if offset < k.through || offset > k.through+farAhead {
		k.reader.Seek(offset)
		k.through = offset
	}
	k.ahead = nil
	k.aheadBytes = 0
	for k.through <= offset {
		before := k.through
		next, err := k.reader.Next(func(r *streamrules.Record) {
			if r.Offset >= offset && k.ledger.Matches(string(r.Subject)) {
				k.ahead = append(k.ahead, messages.CopyOf(r))
				k.aheadBytes += recordBytes + int64(protocol.SizeOf(r.Record))
			}
		})
		if errors.Is(err, streamrules.ErrLost) && next > before {
			k.through = next
			k.lost = subjectindex.Loss{Start: before, End: next}
			if offset < next {
				return err
			}
			continue
		}
		if memory.Needs(err) > 0 && next < offset { // the consumer does not want that large record
			k.reader.Seek(offset)
			k.through = offset
			continue
		}
		if err != nil {
			k.reader.Close()
			k.reader = nil
			k.ahead = nil
			return err
		}
		k.through = next
		if next == before {
			break
		}
	}
	return nil
}

// offer returns the message with which a record would be delivered now.
func (k *consumer) offer(r *messages.Message, o ledger.Offer) message {
	m := message{shown: r.Subject, head: r.Head, data: r.Data, hold: r.Hold}
	if k.config.HeadersOnly {
		m.head = protocol.WithHeader(r.Head, "Nats-Msg-Size", strconv.Itoa(len(r.Data)))
		m.data = nil
	}
	if lost, some := k.ledger.Missed(); some {
		missed := fmt.Sprintf("%d-%d", messages.Sequence(lost.Start), messages.Sequence(lost.End-1))
		m.head = protocol.WithHeader(m.head, protocol.MissedHeader, missed)
	}
	a := jsapi.Ack{
		Stream:     k.stream.name,
		Consumer:   k.name,
		Deliveries: o.Deliveries,
		Offset:     r.Offset,
		Number:     k.ledger.Delivered.Consumer + 1,
	}
	m.reply = a.Subject(r.Time, o.Left)
	return m
}
