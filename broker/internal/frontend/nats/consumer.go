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
//
// In each round (serve), the ledger chooses the next offsets, the consumer reads those records from the log, and pull.go
// or push.go sends them. progress.go then stores the ledger's changes in the partition.
type consumer struct {
	stream   *stream
	name     string
	log      *zap.Logger
	settings atomic.Pointer[jsapi.StoredConsumer] // the current settings, for other goroutines
	id       atomic.Uint64                        // its ID in the partition; 0: it is not stored, and exists only in memory
	use      atomic.Pointer[external.Use]         // its status for operators
	removed  atomic.Bool                          // somebody has removed it, or it has expired
	stopped  chan struct{}                        // closed when it has ended
	state    *memory.Account                      // for its settings, ledger and pull requests
	transit  *memory.Account                      // for reader and the prefetched records
	mailbox  *mailbox

	// Only the goroutine uses these fields.
	config        *jsapi.ConsumerConfig
	ledger        *ledger.Ledger
	pace          ledger.Pace
	reader        streamrules.Reader  // stops at large records
	largeTurn     large.Turn          // its place in the queue for the memory of large records
	prefetched    []*messages.Message // records that were read and not delivered yet; ascending
	readerAt      uint64              // the offset at which reader continues
	erasures      uint64              // Log.Erasures when prefetched was read
	lost          subjectindex.Loss   // the last records that the reader found lost
	notBefore     time.Time           // it delivers nothing before this time; zero: it does not wait
	indexing      bool                // it delivers nothing until another goroutine has indexed its backlog
	pulls         []*pull             // the open pull requests, in the order of their turns
	push          push
	lastUsed      time.Time // when somebody last used it
	ackLimitNoted time.Time // when noteAckLimit last reported
	progress      progress
	advisories    []advisory // those that wait to be stored
	ended         bool

	owned           bool  // the memory accounts are charged to a client: see ownAccounts
	baseBytes       int64 // memory of the consumer with its settings
	prefetchedBytes int64 // memory of prefetched when it was read
}

func newConsumer(s *stream, stored *jsapi.StoredConsumer) *consumer {
	c := stored.Config
	name := s.log.Stream().Name
	k := &consumer{
		stream:   s,
		name:     c.Name,
		ledger:   ledger.New(s.mu, c),
		lastUsed: time.Now(),
		stopped:  make(chan struct{}),
		log:      s.server.log.With(zap.String("stream", name), zap.String("consumer", c.Name)),
	}
	k.state = s.server.Memory.State.Open().For(unknownOwner)
	k.transit = s.server.Memory.Transit.Open()
	k.mailbox = newMailbox()
	if stored.Maker != nil {
		k.ownAccounts(stored.Maker.Name)
	}
	k.ledger.Exhausted = func(offset uint64, deliveries int) {
		k.giveUp(jsapi.Exhausted(s.name, c.Name, offset, deliveries), "max_deliver is reached", "", func() {
			k.ledger.GiveUp(offset)
		})
	}
	k.largeTurn = large.Turn{Pool: s.server.largeOut, Wake: k.wake}
	k.configure(stored)
	return k
}

// configure has the consumer work with other settings.
func (k *consumer) configure(stored *jsapi.StoredConsumer) {
	k.config = stored.Config
	k.baseBytes = consumerBytes + configSize(stored.Config)
	k.prefetched = nil
	k.notBefore = time.Time{}
	k.settings.Store(stored)
	k.ledger.Configure(k.config)
	k.pace.ResetRate()
	k.push.rights = k.stream.server.creatorRights(stored.Maker)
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
	unfollow := k.stream.log.part.CommitWatchers.Add(k.wake)
	defer unfollow()
	k.noteUse()
	unwatch := k.stream.storedConsumers().watch(k.name, &k.use)
	defer unwatch()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for !k.ended {
		k.mailbox.run()
		if k.ended {
			return
		}
		next := k.serve()
		k.largeTurn.ReleaseUnused()
		k.updateMemory()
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
		// Storing the progress can succeed when the node is stopping, but not when it has lost the leadership.
		k.storeNow()
	}
	for _, p := range k.pulls {
		k.endPull(p)
	}
	k.pulls = nil
	k.state.Close()
	k.transit.Close()
	k.largeTurn.Close()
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

// deleted reports whether a consumer that has ended is gone for good: it was removed, its stream is deleted, or it was
// stored and the leader's partition does not have it any more.
func (k *consumer) deleted() bool {
	s := k.stream
	return k.removed.Load() ||
		s.server.Catalog.State().Stream(s.log.Stream().Name) == nil ||
		(k.id.Load() != 0 && s.log.Leads() && s.storedConsumers().state(k.name) == nil)
}

// endPull ends a pull request because the consumer has ended.
func (k *consumer) endPull(p *pull) {
	switch {
	case k.deleted():
		p.end("409 Consumer Deleted")
	case k.stream.server.stopping() && !p.conn.isLink:
		// The status is only for clients of this node. A client on another node stays connected, so it gets
		// leaderChanged and asks again.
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
	// A consumer runs only while this node leads the stream without interruption. A consumer that exists only in memory
	// also ends under interest or work queue retention, because those must know of all consumers.
	mustEnd := s.rules.Stale() || !s.log.Leads() || s.wasFollower.Load() ||
		(k.id.Load() == 0 && s.config().Retention != "limits")
	if mustEnd {
		k.ended = true
		return now
	}
	if k.expired(now) {
		// The removal runs on another goroutine. Resetting lastUsed keeps the next round from starting a second one.
		k.lastUsed = now
		k.stream.server.goroutines.Go(func() {
			k.stream.settingsMu.Lock()
			defer k.stream.settingsMu.Unlock()
			if err := k.remove(); err != nil {
				k.log.Warn("a consumer that nobody uses could not be removed", zap.Error(err))
			}
		})
	}
	if !k.notBefore.After(now) {
		k.notBefore = time.Time{}
		from := k.indexNeededFrom(k.config)
		if k.cover(from) {
			err := k.stream.rules.LookFrom(from, nil) // brings the index up to date with the log
			k.backOff(err)
			now = time.Now()
		}
	}
	if pause := k.config.Pause(now); pause.Paused {
		k.notBefore = pause.Until
	} else if k.id.Load() != 0 && k.stream.log.Stream().ReadOnly != nil {
		// The stream is read-only while its consumers move to another cluster, which would deliver these records again.
		k.notBefore = now.Add(time.Second)
	}
	k.ledger.DropDeleted()
	k.ledger.ExpireAckWaits(now)
	if k.config.DeliverTo != "" {
		k.pushAll(now)
	} else {
		k.pullAll(now)
	}
	k.flush(now)
	return k.nextTime(now)
}

// backOff pauses deliveries for a second after an error in reading the stream. It does nothing if err is nil. The
// consumer still takes acks and ends requests.
func (k *consumer) backOff(err error) {
	if err != nil {
		k.log.Warn("a consumer cannot read its stream, and tries again", zap.Error(err))
		k.notBefore = time.Now().Add(time.Second)
	}
}

// hasListener reports whether a client waits for records.
func (k *consumer) hasListener() bool {
	return len(k.pulls) > 0 || (k.config.DeliverTo != "" && k.listens())
}

// expired reports whether the consumer has been unused for its inactive threshold. A pull consumer counts as used until
// the last ack is due, because its client may still be working.
func (k *consumer) expired(now time.Time) bool {
	if k.config.Inactive == 0 || now.Sub(k.lastUsed) < k.config.Inactive {
		return false
	}
	k.dropGonePulls()
	if k.hasListener() || k.config.Pause(now).Paused {
		k.lastUsed = now
	} else if lastDue := k.ledger.LastDue(); k.config.DeliverTo == "" && lastDue.After(k.lastUsed) {
		k.lastUsed = lastDue
	}
	return now.Sub(k.lastUsed) >= k.config.Inactive
}

// noteUse publishes the consumer's state for operators.
func (k *consumer) noteUse() {
	now := time.Now()
	use := &external.Use{Used: k.lastUsed, Failure: k.ledger.OldestFailure(), Halted: k.push.haltReason}
	if now.Sub(k.lastUsed) > time.Second && k.hasListener() {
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
	sooner(k.ledger.Due(), k.notBefore, k.push.nextHeartbeat, k.progress.due)
	for _, p := range k.pulls {
		sooner(p.expires, p.nextHeartbeat)
	}
	if k.config.Inactive > 0 {
		sooner(k.lastUsed.Add(k.config.Inactive).Add(time.Millisecond))
	}
	return next
}

// next returns the next record to deliver, and its message without the recipients. r is nil if there is no record, if too
// many are not acknowledged, or if the consumer has to wait. The caller then calls deliver or giveBack.
func (k *consumer) next(now time.Time) (r *messages.Message, m message) {
	for k.notBefore.IsZero() && !k.indexing && len(k.advisories) < maxAdvisories {
		reserveMemory := func() bool { return k.state.Take(ledger.DeliveryBytes) == nil }
		o, ok := k.ledger.Next(reserveMemory)
		if !ok {
			break
		}
		var err error
		if o.Deliveries > 1 {
			// A redelivery is for an older record, out of the order in which records are prefetched.
			r, err = k.readOne(o.Offset)
		} else {
			r, err = k.read(o.Offset)
		}
		switch lost := errors.Is(err, streamrules.ErrLost); {
		case err == large.ErrWaits:
			// The record is large. The consumer is woken when there is memory for it.
			k.ledger.GiveBack(o.Offset)
			return nil, m
		case err != nil && !lost:
			// The read may succeed later. backOff sets notBefore, which ends this loop.
			k.ledger.GiveBack(o.Offset)
			k.backOff(err)
		case r == nil: // the record is deleted or lost
			k.ledger.Skip(o.Offset, lost)
			k.cover(o.Offset) // without the index, the ledger assumes that each offset has a record
		default:
			m = k.messageFor(r, o)
			at := k.pace.Earliest(k.config, r.Offset, k.storedAt(r), m.size())
			if !at.After(now) {
				return r, m
			}
			// The consumer's pace does not allow the record yet.
			k.giveBack(r)
			k.notBefore = at
		}
	}
	return nil, m
}

// giveBack undoes next for a record that was not delivered, so that next returns it again.
func (k *consumer) giveBack(r *messages.Message) {
	r.Hold.Release()
	if k.ledger.GiveBack(r.Offset) && r.Hold == nil {
		k.prefetched = slices.Insert(k.prefetched, 0, r)
	}
}

// messageFor returns the message with which a record would be delivered now.
func (k *consumer) messageFor(r *messages.Message, o ledger.Offer) message {
	m := message{recordSubject: r.Subject, head: r.Head, data: r.Data, hold: r.Hold}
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
