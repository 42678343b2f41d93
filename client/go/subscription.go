package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// defaultWindow is how many bytes the nodes may send ahead of the application.
const defaultWindow = 4 << 20

type partitionKey struct {
	stream    uint64
	partition uint32
}

// Subscription delivers the records of every stream and partition that its filter matches, including those that
// are created later. The records of one partition come in order, each once. There is no order between partitions.
//
// A subscription continues after a lost connection, with exactly the next record.
type Subscription struct {
	c      *Client
	filter string
	window int64
	room   link.Room // permits the window to grow; nil: it does not
	memory frameMemory
	lent   bool // a record is valid only until the next one

	bucket bool      // it serves KV.Watch; see kvremovals.go
	began  time.Time // zero if the application continues from an earlier position

	atLeader     bool      // see AtLeader
	askedLeaders time.Time // when followLeadersLocked last asked; guarded by mu
	askedZone    time.Time // the same for returnToZoneLocked

	mu             sync.Mutex
	start          wire.Start
	received       map[partitionKey]uint64 // by partition: the offset that the node sends next
	queue          []item                  // frames that the iterating goroutine has not taken yet
	unconsumed     int64                   // bytes of frames that arrived and are not consumed
	neededMemory   int64                   // if above 0, the subscription is paused until memory has room for this many bytes
	main           *readSession            // reads all partitions that its node has; nil while it is being opened
	extra          []*readSession          // read the partitions that the node of main does not have
	opening        bool                    // reopenLocked runs
	findingMissing bool                    // readMissing runs
	findAgain      bool                    // readMissing must look again
	findDelay      time.Duration           // the wait before it does
	err            error                   // the final error; comes after the frames in queue
	closed         atomic.Bool             // Close was called: queue is not delivered
	wake           chan struct{}
	done           chan struct{} // closed with err

	reading sync.Mutex // held by the goroutine that iterates
	cursor  cursor     // guarded by reading

	positions positions
	// successors are partitions of new streams with the name of one in a saved position. They begin at their first record.
	successors []partitionKey
}

// item is one RECORDS frame, or an error that came instead.
type item struct {
	buf     *buffer
	body    []byte // the body of the frame, in buf
	size    int64  // the size of the frame, which counts against the window
	cost    int64  // the bytes that it counts in Subscription.memory
	from    *readSession
	created int64 // creation time of its stream, as known when the frame arrived
	arrived int64 // Unix ms; only if it has no records
	err     error
}

// Subscribe begins to receive the records whose subject matches filter. A filter is a subject in which a
// token may be *, which stands for any one token, and in which the last token may be >, which stands for one
// or more. Without a From option, the subscription begins with the records that are published after Subscribe
// has returned. Subscribe waits for that until each partition has a leader.
//
// The nodes send records at once, up to the window. The records wait in the client until the application calls All or
// Each. Errors: ErrBadName, ErrClosed, ErrLimit if other subscriptions use up the node's limit for windows, and the
// error of ctx.
func (c *Client) Subscribe(ctx context.Context, filter string, opts ...SubscribeOption) (*Subscription, error) {
	if err := wire.ValidFilter(filter); err != nil {
		return nil, publicError(err)
	}
	cfg := subscribeConfig{window: defaultWindow}
	for _, o := range opts {
		o.subscribe(&cfg)
	}
	if cfg.window < 1 {
		return nil, fmt.Errorf("tidewire: Window: %d bytes is not above 0", cfg.window)
	}
	s := &Subscription{
		c:        c,
		filter:   filter,
		window:   int64(cfg.window),
		room:     roomFor(ctx, cfg.fixed),
		memory:   frameMemory{link.MemoryOf(ctx)},
		lent:     cfg.lent,
		atLeader: cfg.atLeader,
		bucket:   cfg.bucket,
		start:    cfg.from(),
		received: make(map[partitionKey]uint64),
		wake:     make(chan struct{}, 1),
		done:     make(chan struct{}),
	}
	if !cfg.continues() {
		s.began = time.Now()
	}
	s.cursor.s = s
	s.positions.m = make(map[partitionKey]*position)
	if err := s.resume(ctx, cfg.positions); err != nil {
		return nil, err
	}
	var refusal *Error
	for attempt := 0; ; attempt++ {
		err := s.resolveStart(ctx)
		if err == nil {
			break
		} else if err == errNoStreamKnown {
			refusal = errNoStreamKnown
		}
		if err = c.retry(ctx, attempt, repeatable, err); err != nil {
			return nil, refusal.explain(ctx, err)
		}
	}
	for key, pos := range s.positions.m {
		if !pos.unchecked {
			pos.created.CompareAndSwap(0, c.topology.created(key.stream))
		}
	}
	c.mu.Lock()
	if c.subs == nil || c.closing {
		c.mu.Unlock()
		return nil, ErrClosed
	}
	c.subs[s] = struct{}{}
	c.mu.Unlock()
	for attempt := 0; ; attempt++ {
		err := s.openOnce(ctx)
		if err == nil {
			s.noteConnection()
			return s, nil
		}
		if err = c.retry(ctx, attempt, repeatable, err); err != nil {
			s.Close()
			return nil, err
		}
	}
}

// readSession is the conversation of a subscription with one node.
//
// Flow control is by bytes. Each byte of granted is in one of three places: the node may still send it (credit), it has
// arrived and waits for the application (Subscription.unconsumed), or it is consumed and not yet returned to the node
// (uncredited).
type readSession struct {
	s          *Subscription
	cn         *conn
	corr       uint32
	partitions map[partitionKey]bool // the partitions to read; nil: all that the node has
	ready      bool                  // OK arrived; only the reader goroutine uses this
	result     chan error            // the answer to SUBSCRIBE; buffered

	// Guarded by Subscription.mu.
	live     bool  // neither side has ended the conversation
	reserved int64 // its part of the node's limit for the connection
	granted  int64 // its part of the window
	// uncredited is the consumed bytes for which the node has got no new credit yet. It is below 0 while more bytes
	// wait than granted allows.
	uncredited int64
	credit     int64                 // what the node may still send, at most
	gauge      link.Gauge            // detects whether the round trip limits the throughput
	skipped    map[partitionKey]bool // partitions whose records were dropped, because another session reads them
}

// openOnce subscribes to everything that one node has, and waits for the answer.
func (s *Subscription) openOnce(ctx context.Context) error {
	cn, err := s.chooseNode(ctx)
	if err != nil {
		return err
	}
	if err = s.openOn(ctx, cn, nil); err == nil {
		s.mu.Lock()
		s.readMissingLocked(0)
		s.mu.Unlock()
	}
	return err
}

// openOn subscribes on a connection: to parts, or to all partitions that the node has if parts is nil.
func (s *Subscription) openOn(ctx context.Context, cn *conn, parts map[partitionKey]bool) error {
	rs := &readSession{s: s, cn: cn, partitions: parts, result: make(chan error, 1)}
	s.mu.Lock()
	switch {
	case s.err != nil:
		s.mu.Unlock()
		return s.err
	case parts == nil:
		s.unsubscribeLocked() // this node may have the partitions that other nodes were asked for
	case s.main == nil:
		// An extra session only complements a main session, and the main session has ended meanwhile.
		s.mu.Unlock()
		return errUnsubscribed
	}
	share := s.window
	if parts != nil {
		// Split the window equally among the main session, the existing extra sessions and this one.
		share = max(1, s.window/int64(2+len(s.extra)))
	}
	cn.mu.Lock()
	granted := share
	// All readers on a connection share the node's credit limit, so take no more than is left.
	if limit := int64(min(cn.welcome.CreditLimit, 1<<62)); cn.credit+granted > limit {
		granted = limit - cn.credit
	}
	var corr uint32
	var err error
	if granted < 1 {
		err = &Error{
			Code: wire.CodeLimit,
			Message: fmt.Sprintf(
				"the other subscriptions use up the %d bytes the node sends ahead on one connection: give them a smaller Window, or another client",
				cn.welcome.CreditLimit),
			Value: cn.welcome.CreditLimit,
		}
	} else if corr, err = cn.openLocked(rs); err == nil {
		cn.credit += granted
		rs.corr = corr
	}
	cn.mu.Unlock()
	if err != nil {
		s.mu.Unlock()
		if errors.Is(err, ErrDisconnected) {
			err = &notSent{err}
		}
		return err
	}
	rs.live = true
	rs.reserved = granted
	rs.granted = granted
	m := wire.Subscribe{Filter: s.filter, Start: s.start}
	s.askForRemovalsLocked(cn, &m)
	if parts == nil {
		s.main = rs
		// Frames of earlier sessions may still wait for the application, and they count against the window.
		rs.credit = max(1, granted-s.unconsumed)
		rs.uncredited = granted - s.unconsumed - rs.credit // below 0 if more bytes wait than this window allows
	} else {
		// Shrink the other sessions to the new share. Credit cannot be taken back, so each repays the difference out of
		// the bytes that it would return next.
		for _, other := range s.sessionsLocked() {
			if less := other.granted - share; less > 0 {
				other.granted -= less
				other.uncredited -= less
			}
		}
		s.extra = append(s.extra, rs)
		rs.credit = granted
		for key := range parts {
			m.Partitions = append(m.Partitions, wire.PartitionRef{Stream: key.stream, Partition: key.partition})
		}
	}
	m.Credit = uint64(rs.credit)
	for key, next := range s.received {
		if parts == nil || parts[key] {
			m.Positions = append(m.Positions, wire.Position{Stream: key.stream, Partition: key.partition, Offset: next})
		}
	}
	cn.out.add(m.AppendTo(nil, corr)) // under the lock, so that an UNSUBSCRIBE comes after it
	s.mu.Unlock()
	cn.out.writeNow()
	select {
	case err := <-rs.result:
		return err
	case <-ctx.Done():
		s.mu.Lock()
		rs.unsubscribeLocked()
		s.mu.Unlock()
		return context.Cause(ctx)
	case <-s.done:
		if len(rs.result) > 0 && <-rs.result == nil { // an error after the OK is for the iteration, however soon it comes
			return nil
		}
		return s.err
	}
}

// sessionsLocked returns all sessions, the main one first.
func (s *Subscription) sessionsLocked() []*readSession {
	if s.main == nil {
		return slices.Clone(s.extra)
	}
	return append([]*readSession{s.main}, s.extra...)
}

// unsubscribeLocked ends all sessions.
func (s *Subscription) unsubscribeLocked() {
	for _, rs := range s.sessionsLocked() {
		rs.unsubscribeLocked()
	}
}

func (rs *readSession) unsubscribeLocked() {
	if rs.live {
		rs.detachLocked()
		rs.cn.sendClose(wire.OpUnsub, rs.corr)
		// Release the credit only now: a subscription that takes it must reach the node after the UNSUBSCRIBE.
		rs.cn.releaseCredit(rs.reserved)
		rs.answer(errUnsubscribed)
	}
}

// detachLocked removes a session from the subscription.
func (rs *readSession) detachLocked() {
	rs.live = false
	if rs.s.main == rs {
		rs.s.main = nil
	}
	rs.s.extra = slices.DeleteFunc(rs.s.extra, func(other *readSession) bool { return other == rs })
}

// answer passes the result to openOn. openOn takes only one result, and may have returned already.
func (rs *readSession) answer(err error) {
	select {
	case rs.result <- err:
	default:
	}
}

// errUnsubscribed ends the wait for the answer to a SUBSCRIBE if the client has unsubscribed meanwhile.
var errUnsubscribed = fmt.Errorf("%w: subscribing again", ErrDisconnected)

func (cn *conn) releaseCredit(n int64) {
	cn.mu.Lock()
	cn.credit -= n
	cn.mu.Unlock()
}

func (rs *readSession) frame(cn *conn, f wire.Frame, own *buffer) error {
	switch {
	case f.Op == wire.OpRecords && rs.ready:
		return rs.s.handleRecords(rs, f, own)
	case f.Op == wire.OpRemovals && rs.ready && rs.s.bucket:
		return rs.s.handleRemovals(rs, f)
	case f.Op == wire.OpOK && !rs.ready:
		rs.ready = true
		rs.answer(nil)
		return nil
	case f.Op == wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		return rs.error(&e)
	}
	return protocolError("%s to a subscription", f.Op)
}

func (rs *readSession) error(e *wire.Error) error {
	err := fromWire(e)
	if e.Bits&wire.ErrorEndsConnection != 0 {
		return err // lost handles the rest
	}
	if rs.ready && e.Bits&wire.ErrorEndsCorr == 0 {
		// The error does not end the conversation, so the application gets it in order with the records.
		return rs.s.add(rs, item{err: err})
	}
	rs.cn.end(rs.corr)
	if err.Retriable {
		rs.cn.c.avoid(rs.cn)
	}
	rs.s.mu.Lock()
	defer rs.s.mu.Unlock()
	if rs.live {
		rs.detachLocked()
		rs.cn.releaseCredit(rs.reserved)
		if rs.ready {
			rs.endedLocked(err)
		}
	}
	if !rs.ready {
		rs.answer(err)
	}
	return nil
}

func (rs *readSession) lost(cn *conn, err error) {
	rs.s.mu.Lock()
	defer rs.s.mu.Unlock()
	live := rs.live
	rs.detachLocked()
	switch {
	case !rs.ready:
		rs.answer(err)
	case live && rs.partitions != nil:
		// Only an extra session is lost. The main session continues, and another node is asked for these partitions.
		rs.s.readMissingLocked(0)
	case live:
		rs.s.reopenLocked(0)
	}
}

// endedLocked decides what to do after the node has ended the conversation.
func (rs *readSession) endedLocked(err *Error) {
	switch {
	case rs.partitions != nil && servedElsewhere(err):
		rs.s.readMissingLocked(max(err.RetryAfter, rs.s.c.cfg.backoffMin))
	case err.Retriable || err.Code == wire.CodeNotLeader || err.Code == wire.CodeStaleMap:
		rs.s.reopenLocked(err.RetryAfter)
	default:
		rs.s.endLocked(err)
	}
}

// reopenLocked subscribes again in the background, after delay.
func (s *Subscription) reopenLocked(delay time.Duration) {
	paused := s.neededMemory > 0 && s.unconsumed > 0 // consumed ends the pause
	if s.opening || s.err != nil || paused {
		return
	}
	neededMemory := s.neededMemory
	s.neededMemory = 0
	s.opening = s.c.spawn(func() {
		err := error(nil)
		if neededMemory > 0 {
			err = s.memory.Await(neededMemory)
		} else if delay > 0 {
			err = s.c.sleep(s.c.ctx, 0, delay)
		}
		for attempt := 0; err == nil; attempt++ {
			err = s.openOnce(s.c.ctx)
			if err == nil {
				break
			}
			err = s.c.retry(s.c.ctx, attempt, repeatable, err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.opening = false
		switch {
		case err != nil && s.c.ctx.Err() != nil:
			s.endLocked(ErrClosed)
		case err != nil:
			s.endLocked(err)
		case s.main == nil: // the connection was lost again meanwhile
			s.reopenLocked(0)
		}
	})
}

// handleRecords handles one RECORDS frame, on the reader goroutine.
func (s *Subscription) handleRecords(rs *readSession, f wire.Frame, own *buffer) error {
	var h wire.RecordsHeader
	runs, err := h.Decode(f.Body)
	if err != nil {
		return err
	}
	key := partitionKey{h.Stream, h.Partition}
	misplaced := s.atLeader && !rs.fromLeader(key, runs)
	outside := rs.outsideZone()
	it := item{size: int64(wire.HeaderBytes + len(f.Body)), from: rs, created: s.c.topology.created(h.Stream)}
	if len(runs) == 0 {
		it.arrived = time.Now().UnixMilli()
	}
	if own != nil {
		rs.cn.bufferKept = true
		it.buf = own
		it.body = f.Body
	} else {
		it.buf = getBuffer(len(f.Body))
		copy(it.buf.b, f.Body)
		it.body = it.buf.b
	}
	s.mu.Lock()
	if !rs.live || s.err != nil {
		s.mu.Unlock()
		it.buf.free()
		return nil
	}
	// A frame may overdraw the credit, but a node must not begin a frame when it has none.
	if rs.credit <= 0 {
		s.mu.Unlock()
		it.buf.free()
		return protocolError("RECORDS without credit: the window is %d bytes", rs.granted)
	}
	rs.credit -= it.size
	if rs.dropsLocked(key) {
		// Another session reads this partition. Drop the frame, and count it as consumed to return its credit.
		if rs.skipped == nil {
			rs.skipped = make(map[partitionKey]bool)
		}
		rs.skipped[key] = true
		s.unconsumed += it.size
		s.mu.Unlock()
		it.buf.free()
		s.consumed(it)
		return nil
	}
	it.cost, err = s.memory.take(runs)
	if err != nil {
		// There is no memory for this frame. Drop it and unsubscribe. reopenLocked subscribes again once the
		// application has consumed the waiting frames and the memory is free.
		s.neededMemory = it.cost
		s.received[key] = max(s.received[key], h.First) // so it learns if retention passes it
		s.unsubscribeLocked()
		s.reopenLocked(0)
		s.mu.Unlock()
		it.buf.free()
		return nil
	}
	s.received[key] = max(s.received[key], h.Next)
	s.addLocked(it)
	if outside {
		rs.returnToZoneLocked()
	}
	if misplaced {
		s.followLeadersLocked(rs.cn.welcome.Node)
	}
	s.mu.Unlock()
	return nil
}

// dropsLocked reports whether the main session must drop its records of a partition, because an extra session reads that
// partition from another node. Once it has dropped records it is ahead, so it keeps dropping them even after the extra
// session ends, until keepMissingLocked subscribes again.
func (rs *readSession) dropsLocked(key partitionKey) bool {
	if rs.partitions != nil {
		return false
	}
	return rs.skipped[key] || rs.s.ownSessionLocked(key) != nil
}

func (s *Subscription) add(rs *readSession, it item) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if rs.live && s.err == nil {
		s.addLocked(it)
	}
	return nil
}

func (s *Subscription) addLocked(it item) {
	s.unconsumed += it.size
	s.queue = append(s.queue, it)
	if len(s.queue) == 1 {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// consumed counts a frame as consumed. When half of the window is consumed, it gives the node new credit.
func (s *Subscription) consumed(it item) {
	s.mu.Lock()
	s.unconsumed -= it.size
	s.memory.release(it.cost)
	if s.neededMemory > 0 {
		s.reopenLocked(0)
	}
	rs := it.from
	if rs == nil || !rs.live {
		rs = s.main // it got less credit because this frame was still waiting
	}
	if rs == nil {
		s.mu.Unlock()
		return
	}
	rs.uncredited += it.size
	if rs.gauge.Limits(it.size, rs.granted, rs.cn.roundTrip()) {
		rs.widenLocked()
	}
	if rs.uncredited*2 < rs.granted {
		s.mu.Unlock()
		return
	}
	newCredit := rs.uncredited
	rs.uncredited = 0
	rs.credit += newCredit
	s.mu.Unlock()
	rs.cn.out.add(wire.Credit{Bytes: uint64(newCredit)}.AppendTo(nil, rs.corr))
	rs.cn.out.writeNow()
}

// end ends the subscription with an error, which comes after everything that has arrived.
func (s *Subscription) end(err error) {
	s.mu.Lock()
	s.endLocked(err)
	s.mu.Unlock()
}

func (s *Subscription) endLocked(err error) {
	if s.err != nil {
		return
	}
	s.err = err
	close(s.done)
	s.unsubscribeLocked()
}

// Close ends the subscription. The iteration ends with ErrSubscriptionClosed, and records
// that have arrived are dropped. Positions still returns where the iteration was.
func (s *Subscription) Close() error {
	s.closed.Store(true)
	s.mu.Lock()
	s.endLocked(ErrSubscriptionClosed)
	s.clearQueueLocked()
	s.mu.Unlock()
	s.c.mu.Lock()
	delete(s.c.subs, s)
	s.c.mu.Unlock()
	return nil
}

// clearQueueLocked drops the frames that nobody has taken.
func (s *Subscription) clearQueueLocked() {
	for _, it := range s.queue {
		s.unconsumed -= it.size
		s.memory.release(it.cost)
		it.buf.free()
	}
	clear(s.queue)
	s.queue = s.queue[:0]
}

// restart subscribes again, after the last delivered record. The iterating goroutine calls it.
func (s *Subscription) restart() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearQueueLocked()
	// The dropped frames were received but not delivered, so move each partition back to its delivered position.
	for key := range s.received {
		if pos := s.positions.get(key); pos != nil {
			s.received[key] = pos.next.Load()
		} else {
			delete(s.received, key)
		}
	}
	s.unsubscribeLocked()
	s.reopenLocked(s.c.cfg.backoff(0))
}
