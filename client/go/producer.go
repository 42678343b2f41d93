package client

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// producer publishes to one partition. It encodes records directly into the batch that it is building. If nothing of
// the partition is in flight, it sends a batch at once. Otherwise it sends the batch when the last one in flight is
// answered, or when the batch is full or overdue and the node's limits allow another one. So batches grow with the
// load. If the network dominates the latency, the producer sends earlier (pipeline.go).
//
// A batch is first open, then sealed into queue, then sent (among the first sent of queue), and then finished. Batches
// can finish out of order, so a finished batch may stay in queue until those before it have finished too.
//
// Order of locks: producer, topology, client, connection, outbox. Of two producers, the one whose stream was deleted
// comes first.
type producer struct {
	c         *Client
	stream    *stream
	partition uint32
	share     share // its part of the client's budget

	// These change under mu.
	stall    atomic.Pointer[stall]   // nil: the partition takes records, as far as the producer knows
	attached atomic.Bool             // session is not nil
	refusal  atomic.Pointer[refusal] // the last one of this partition

	mu         sync.Mutex
	closed     error         // why the producer takes no records; nil while it takes them
	drained    chan struct{} // closed when the stream was deleted and no records are left; made by retire
	open       *batch
	builder    wire.Builder
	headers    []wire.Header // reused by headersOf
	names      []byte        // reused by headersOf: the names to which headers point
	queue      ring          // sealed batches that have no answer yet, in order of sequence
	sent       int           // how many of queue are sent; these come first
	lastNumber uint64        // number of the last batch that was begun
	flushTo    uint64        // batches up to this number are sent without waiting for an answer
	flushes    []flushWait
	results    []batchResult // of batches whose callbacks are not called yet

	lastBytes int   // size of the last batch, as an estimate for the next one
	clock     int64 // the last time read, Unix ms
	began     int64 // clock at the first record of the open batch
	clockSkip int   // how many more records of this batch use clock

	session      *session     // nil while it is being opened, or not needed yet
	opening      bool         // openSession runs
	inFlight     int          // batches sent and not answered
	bytes        int          // size of the batches in flight
	waitsForRoom bool         // this producer is in conn.waiting
	announced    announcement // the large batch that waits for the node's permission (large.go)
	identity     identity
	next         uint64 // sequence of the next record
	expected     uint64 // sequence that the partition expects after the last ack
	epoch        uint64 // leader epoch of the last ack
	created      int64  // of the stream to which epoch refers
	sentEnd      uint64 // sequence after the last batch that was sent; after a pause, like expected
	gaps         bool   // some sequences were given up, so a batch may begin above sentEnd

	ids map[wire.ID]struct{} // those of the open batch, if it has conditions

	knownEnd atomic.Uint64 // all records below this offset are committed, as far as this client knows

	throttled int // acks to go until the producer stops sending one batch at a time; see throttledAcks

	pipeline pipeline
	recovery // what to do when nothing is in flight any more
}

// flushWait is a call of Flush that waits for all batches up to number.
type flushWait struct {
	number uint64
	done   chan struct{}
}

// append adds a record to the open batch, and sends what may be sent. t is nil, or the record's conditions. cost is the
// budget that the caller has reserved. The result goes to w, or to done; both may be nil.
func (p *producer) append(m *Message, t *terms, cost int64, from *link.Publisher, w *waiter, done func(Ack, error)) error {
	p.mu.Lock()
	if p.closed != nil {
		p.mu.Unlock()
		return p.closed
	}
	if p.session == nil && !p.opening && !p.startLocked() {
		p.mu.Unlock()
		return ErrClosed
	}
	if t != nil {
		p.separateLocked(t)
	}
	ms, err := m.timeOr(p.nowLocked())
	if err != nil {
		p.mu.Unlock()
		return err
	}
	headers := p.headersOf(m)
	mayBeRefused := p.delayMayBeRefused(headers)
	// The node may refuse this record for its delay. It gets a batch of its own, so that no other record fails with it.
	if mayBeRefused && p.building() {
		p.sealLocked()
	}
	err = wire.ErrFull
	for err == wire.ErrFull {
		if p.open == nil || p.builder.Count() == 0 {
			p.beginLocked(int(cost))
			p.builder.AllowLarge()
		}
		err = p.builder.Append(m.Subject, m.Key, m.Value, headers, ms)
		if _, large := errors.AsType[*wire.TooLargeError](err); large && p.builder.Count() > 0 {
			err = wire.ErrFull // too large for this batch; in a batch of its own it may be as large as the node allows
		}
		if err == wire.ErrFull {
			p.sealLocked()
		}
	}
	if err != nil {
		p.mu.Unlock()
		return publicError(err)
	}
	b := p.open
	if t != nil {
		p.addTermsLocked(t)
	}
	index := uint32(p.builder.Count() - 1)
	b.cost += cost
	b.addPublisher(from)
	b.compress = b.compress || m.Compress
	b.placed = b.placed || m.Placement != Placement{}
	if w != nil {
		w.producer.Store(p)
		w.batch = b
		w.cost = cost
		b.waits = append(b.waits, completion{index: index, wait: w})
	} else if done != nil {
		if b.calls == nil {
			b.calls = p.c.callbacks.slice()
		}
		b.calls = append(b.calls, completion{index: index, call: done})
	}
	count := p.builder.Count()
	atLimit := count >= p.c.cfg.maxBatchRecords || p.builder.Size() >= p.c.cfg.maxBatchBytes
	if atLimit || b.full(count) || mayBeRefused {
		p.sealLocked()
	}
	var out *outbox
	wasIdle := false // nothing was in flight on the connection
	if s := p.session; s != nil {
		before := s.cn.unacked.Load()
		if p.sendLocked() {
			out = &s.cn.out
			wasIdle = before == 0
		}
	}
	p.mu.Unlock()
	switch {
	case out == nil:
	case wasIdle || w != nil:
		out.writeNow() // a caller may be waiting for this frame
	default:
		out.writeSoon() // so that records published meanwhile go out together
	}
	return nil
}

// nowLocked returns the time, Unix ms. Reading the clock would take a fifth of the time that a small record
// needs. So after two readings in the same millisecond, the next few records of the batch use the last reading.
func (p *producer) nowLocked() int64 {
	building := p.building()
	sending := p.session != nil && !p.paused // otherwise the batch may stay open for a long time
	if building && sending && p.clockSkip > 0 {
		p.clockSkip--
		return p.clock
	}
	now := time.Now().UnixMilli()
	p.clockSkip = 0
	if building && now == p.clock {
		p.clockSkip = 7
	}
	p.clock = now
	return now
}

// headersOf converts the headers of m without allocating. The result is valid until the next call.
func (p *producer) headersOf(m *Message) []wire.Header {
	if len(m.Headers) == 0 {
		return nil
	}
	n := 0
	for i := range m.Headers {
		n += len(m.Headers[i].Name)
	}
	if cap(p.names) < n {
		p.names = make([]byte, 0, n)
	}
	p.names = p.names[:0]
	p.headers = p.headers[:0]
	for i := range m.Headers {
		at := len(p.names)
		p.names = append(p.names, m.Headers[i].Name...)
		p.headers = append(p.headers, wire.Header{Name: p.names[at:], Value: m.Headers[i].Value})
	}
	return p.headers
}

// beginLocked begins a batch for a record of about cost bytes.
func (p *producer) beginLocked(cost int) {
	if p.open == nil {
		p.open = p.c.batches.get()
		p.lastNumber++
		p.open.number = p.lastNumber
	}
	p.began = p.clock
	if p.c.cfg.acked != nil {
		p.open.began = time.Now()
	}
	limit := p.c.cfg.maxBatchBytes
	nodeLimit := int(p.c.batchLimit.Load())
	if cost+framingBytes > limit { // a large record gets a batch of its own
		limit = nodeLimit
	}
	// A reused buffer that is too small would grow several times.
	if cap(p.open.buf) < max(wire.HeaderBytes, min(p.lastBytes, limit)) {
		p.open.buf = make([]byte, wire.HeaderBytes, max(512, p.lastBytes+p.lastBytes/8))
	}
	p.builder.Reset(p.open.buf[:wire.HeaderBytes], min(limit, nodeLimit))
}

// sealLocked finishes the open batch and adds it to the queue.
func (p *producer) sealLocked() {
	b := p.open
	p.open = nil
	b.count = uint32(p.builder.Count())
	b.first = p.next
	b.buf = p.builder.Finish(b.first, p.c.cfg.compress || b.compress)
	p.next += uint64(b.count)
	if !b.large() {
		p.lastBytes = len(b.buf)
	}
	p.queue.push(b)
}

// building reports whether the open batch has a record.
func (p *producer) building() bool { return p.open != nil && p.builder.Count() > 0 }

// A batch is overdue if it has overdueBytes and is overdueMillis old.
const (
	overdueBytes  = 8 << 10
	overdueMillis = 5
)

// overdue reports whether the open batch should not wait for the answers any longer. If they take long, the partition
// usually waits for its turn at the disk, and a batch that arrives meanwhile gets the same sync. Compression needs
// large batches, so these always wait.
func (p *producer) overdue() bool {
	compressed := p.c.cfg.compress || p.open.compress
	return !compressed && p.builder.Size() >= overdueBytes && p.clock-p.began >= overdueMillis
}

// sendLocked gives all batches to the outbox that may be sent now. It reports
// whether there were any. The caller must then call writeNow or writeSoon.
func (p *producer) sendLocked() (queued bool) {
	s := p.session
	held := p.paused || p.waitsForRoom
	if s == nil || held || s.cn.retired.Load() {
		return false
	}
	maxBatches := min(p.c.cfg.inFlightBatches, max(1, int(s.cn.welcome.InFlightBatches)))
	if p.throttled > 0 { // the node would refuse the further batches too
		maxBatches = 1
	}
	// While a large batch waits for the node's permission, no later batch may overtake it.
	for p.announced.batch == nil {
		if p.sent == p.queue.len() {
			// All sealed batches are sent. Seal the open batch too, unless it should collect more records.
			if !p.building() || p.inFlight >= maxBatches {
				return queued
			}
			mayCollect := p.inFlight > 0 && p.open.number > p.flushTo
			if mayCollect && !p.overdue() && !p.maySendEarlyLocked(s.cn) {
				return queued
			}
			p.sealLocked()
		}
		b := p.queue.at(p.sent)
		if b.finished {
			p.sent++
			continue
		}
		if p.inFlight >= maxBatches {
			return queued
		}
		if !b.wasSent {
			p.prepareLocked(b)
		}
		conditions, version := p.conditionsLocked(b, s.cn)
		b.conditionBytes = len(conditions)
		if !s.cn.admit(p, b.inFlightBytes()) {
			p.waitsForRoom = true
			return queued
		}
		if n := int64(b.size()); n > s.cn.largestBatch.Load() {
			s.cn.largestBatch.Store(n)
		}
		if b.wasSent {
			p.c.stats.retries.Add(1)
		}
		b.wasSent = true
		b.resend = false
		p.pipeline.sent(s.cn, b)
		frame := b.buf
		if conditions == nil {
			b.putHeader(s.corr)
		} else {
			frame = b.conditionalFrame(s.corr, conditions, version)
		}
		if b.large() {
			p.announceLocked(s, b, frame)
		} else {
			s.cn.out.add(frame)
		}
		p.sentEnd = b.first + uint64(b.count)
		p.sent++
		p.inFlight++
		p.bytes += b.inFlightBytes()
		queued = true
	}
	return queued
}

// admit counts n bytes against the node's limit. If they exceed it,
// admit returns false, and the producer sends again when there is room.
func (cn *conn) admit(p *producer, n int) bool {
	limit := int64(min(cn.welcome.InFlightBytes, 1<<62))
	// A batch that is alone on the connection always fits. Otherwise a batch above the limit could never be sent.
	if unacked := cn.unacked.Add(int64(n)); unacked <= limit || unacked == int64(n) {
		return true
	}
	cn.mu.Lock()
	defer cn.mu.Unlock()
	// Check again under the lock: a release either came before and made room, or comes later and finds p in waiting.
	if unacked := cn.unacked.Load(); unacked <= limit || unacked == int64(n) {
		return true
	}
	cn.unacked.Add(-int64(n))
	cn.waiting = append(cn.waiting, p)
	return false
}

// answeredLocked counts one batch as answered.
func (p *producer) answeredLocked(s *session, b *batch) {
	p.inFlight--
	p.bytes -= b.inFlightBytes()
	s.cn.unacked.Add(-int64(b.inFlightBytes()))
	if p.announced.batch == b {
		p.announced = announcement{}
	}
}

// finishLocked reports the result of a batch to its callers. ack is that of the first record.
func (p *producer) finishLocked(b *batch, ack Ack, err error) {
	p.resolveLocked(b, ack, err)
	p.queueCallbacksLocked()
}

// resolveLocked finishes a batch except for its callbacks. queueCallbacksLocked passes these on together with those of
// other batches. A callback may publish again at once, and would otherwise have to wait for the lock that is held here.
func (p *producer) resolveLocked(b *batch, ack Ack, err error) {
	b.finished = true
	p.c.budget.release(p, b.cost)
	if err != nil {
		p.c.stats.failed.Add(uint64(b.unreported()))
		// A caller that waits gets the error directly, and for an all-or-none batch that covers every record. Only the
		// other records count as failures for the client to report later.
		if n := int(b.count) - len(b.waits); n > 0 && !(b.allOrNone && len(b.waits) > 0) {
			p.c.failures.add(err, uint64(n))
		}
	}
	for _, done := range b.waits {
		w := done.wait
		w.ack = ack
		w.err = err
		if err == nil {
			w.ack.Offset += uint64(done.index)
		} else {
			w.ack = Ack{}
		}
		w.done <- struct{}{}
	}
	if b.calls != nil {
		if err != nil {
			ack = Ack{}
		}
		p.results = append(p.results, batchResult{ack: ack, err: err, calls: b.calls, number: b.number})
		b.calls = nil
	}
}

// queueCallbacksLocked passes the results to the goroutine that runs the callbacks, in the order of their batches. A node
// may answer a batch that was sent again after a later one, whose result then waits.
func (p *producer) queueCallbacksLocked() {
	n := len(p.results)
	if n == 0 {
		return
	}
	slices.SortStableFunc(p.results, func(a, b batchResult) int { return cmp.Compare(a.number, b.number) })
	// Hold back the results of all batches after the oldest unfinished one.
	for i := range p.queue.len() {
		if b := p.queue.at(i); !b.finished {
			for n > 0 && p.results[n-1].number > b.number {
				n--
			}
			break
		}
	}
	if n > 0 {
		p.c.callbacks.add(p.results[:n]...)
		p.results = slices.Delete(p.results, 0, n)
	}
}

// removeFinishedLocked removes the finished batches at the front of the queue, and ends calls of Flush that waited for
// them.
func (p *producer) removeFinishedLocked() {
	for p.queue.len() > 0 && p.queue.at(0).finished {
		if p.sent > 0 {
			p.sent--
		}
		p.c.batches.put(p.queue.pop())
	}
	p.flushedLocked()
}

// flushedLocked runs after batches have left the queue. It ends the calls of Flush whose batches are all finished.
func (p *producer) flushedLocked() {
	p.queueCallbacksLocked()
	if p.queue.len() == 0 && !p.building() && !p.opening { // no attempt is left that could end it
		p.endStallLocked()
	}
	if len(p.flushes) == 0 {
		return
	}
	oldest := p.lastNumber + 1
	if p.queue.len() > 0 {
		oldest = p.queue.at(0).number
	} else if p.building() {
		oldest = p.open.number
	}
	kept := p.flushes[:0]
	for _, f := range p.flushes {
		if f.number < oldest {
			close(f.done)
		} else {
			kept = append(kept, f)
		}
	}
	clear(p.flushes[len(kept):])
	p.flushes = kept
}

// flush sends the open batch. It returns a channel that is closed when all
// records taken so far have their answer, or nil if they already have it.
func (p *producer) flush() <-chan struct{} {
	p.mu.Lock()
	if p.queue.len() == 0 && !p.building() {
		p.mu.Unlock()
		return nil
	}
	p.flushTo = p.lastNumber
	f := flushWait{number: p.lastNumber, done: make(chan struct{})}
	p.flushes = append(p.flushes, f)
	var out *outbox
	if s := p.session; p.sendLocked() {
		out = &s.cn.out
	}
	p.mu.Unlock()
	if out != nil {
		out.writeNow()
	}
	return f.done
}

// acked handles an ACK. It covers one or more whole batches, from sequence a.Sequence on.
func (p *producer) acked(s *session, a *wire.Ack) error {
	p.mu.Lock()
	if p.session != s {
		p.mu.Unlock()
		return nil
	}
	i := p.findLocked(a.Sequence)
	if !p.coversLocked(i, a) {
		p.mu.Unlock()
		return protocolError("ACK of %d records from sequence %d, which are not whole batches in flight",
			a.Count, a.Sequence)
	}
	p.pipeline.acked(s.cn, p.queue.at(i))
	ack := Ack{
		Stream:    p.stream.name,
		Partition: p.partition,
		Epoch:     a.Epoch,
		Quorum:    int(a.Quorum),
		Voters:    int(a.Voters),
	}
	for done := uint64(0); done < a.Count; i++ {
		b := p.queue.at(i)
		ack.Offset = a.Offset + done
		done += uint64(b.count)
		p.expected = max(p.expected, b.first+uint64(b.count))
		p.answeredLocked(s, b)
		p.countAckedLocked(b)
		p.resolveLocked(b, ack, nil)
	}
	p.epoch = max(p.epoch, a.Epoch)
	p.raiseKnownEnd(a.Offset + a.Count)
	p.queueCallbacksLocked() // before the end of Flush, which promises that these callbacks have run
	p.rounds = 0
	p.throttled = max(p.throttled-1, 0)
	p.endStallLocked()
	p.removeFinishedLocked()
	p.resendLocked(s)
	p.sendLocked()
	p.retireLocked()
	p.mu.Unlock()
	s.cn.sendWaiting()
	return nil
}

// raiseKnownEnd notes that all records of the partition below end are committed.
func (p *producer) raiseKnownEnd(end uint64) {
	for {
		old := p.knownEnd.Load()
		if end <= old || p.knownEnd.CompareAndSwap(old, end) {
			return
		}
	}
}

// coversLocked reports whether an ACK covers whole batches in flight. i is the index of the first one.
func (p *producer) coversLocked(i int, a *wire.Ack) bool {
	if i < 0 || a.Count == 0 {
		return false
	}
	done := uint64(0)
	for ; done < a.Count && i < p.sent; i++ {
		b := p.queue.at(i)
		if b.finished || b.resend || b.first != a.Sequence+done {
			return false
		}
		done += uint64(b.count)
	}
	return done == a.Count
}

// findLocked returns the index of the batch in flight that begins with sequence, or -1.
func (p *producer) findLocked(sequence uint64) int {
	for i := range p.sent {
		if b := p.queue.at(i); b.first == sequence && !b.finished && !b.resend {
			return i
		}
	}
	return -1
}

func (p *producer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = ErrClosed
	p.session = nil
	p.failLocked(ErrClosed)
	p.endStallLocked()
}
