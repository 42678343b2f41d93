package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	defaultAckWait     = 30 * time.Second
	defaultMaxInFlight = 4096
	// growWithin: if the application processes all the records that it may hold within this time, the client doubles
	// that number.
	growWithin = 200 * time.Millisecond
	// maxAckRanges is how many ranges of acked offsets the client remembers, to ack them again if they are redelivered.
	maxAckRanges = 4096
)

// Queue shares the records of a work queue with all other applications that use the same name: each record goes to one
// of them, which answers it. A record that is not answered in time, or whose worker is lost, goes to another worker.
// A worker keeps its records through a leader change.
//
// Records with the same key are processed one after the other, in order. If one of them is redelivered, so are the
// later ones. Other records may overtake each other. A redriven job runs after the later ones that have passed it.
type Queue struct {
	m           *member
	maxInFlight int // MaxInFlight

	taking        sync.Mutex // held while a goroutine takes a record; locked before member.mu
	records       deliveredRecords
	open          bool          // records has a frame
	answeredFlags []answerState // preallocated values for Delivery.answered, to save an allocation for each record
	damage        damage

	onDemand bool

	// Guarded by member.mu.
	ackWait            time.Duration // as a node has last told it
	fetched            []Delivery    // the last batch of Fetch
	wanted             int           // with onDemand: how many records the application waits for
	unread             int           // with onDemand: how many records of the open frame the application has not taken
	holdLimit          int           // how many records of each partition the application may have at present
	taken              int           // records that the application has taken since the time in since
	since              time.Time
	waiting            int // goroutines that wait for a record
	paused             bool
	idle               bool        // the client has given records back, and the application has not asked for one since
	unconfirmedAnswers int         // answers since the last Flush that the nodes refused, or that may not be stored
	timer              *time.Timer // gives back records that wait too long; nil: there are none

	favored *allowance // with onDemand: only this node is asked at present; see favorLocked
}

// Queue joins the work queue with this name, and creates it if there is none. It gets the records whose subject matches
// filter. A new queue begins with the oldest record that is still stored, or at the given Start.
//
// AckWait, MaxDeliveries, Backoff, DeadLetter and ExpireAfter change the stored settings of the queue, for all workers,
// and Queue.Changed tells of that. The queue keeps the settings that a worker leaves out. An option with a zero value
// restores the default, but if all given values are zero, nothing changes. A worker can add filters, but
// removes none. Only this call changes the queue: a reconnect does not. See Client.Consumer for both.
//
//	q, err := c.Queue(ctx, "workers", "jobs.>")
//	defer q.Close()
//	err = q.Each(ctx, func(job client.Delivery) error { return work(job.Value) })
//
// Errors: ErrBadName, ErrConsumerExists if the name belongs to a consumer that is no queue or if the filters do not
// fit those of the queue, ErrNoDeadLetters, ErrDenied, ErrClosed, and the error of ctx.
func (c *Client) Queue(ctx context.Context, name, filter string, opts ...QueueOption) (*Queue, error) {
	cfg := consumeConfig{window: defaultWindow, session: defaultSession, maxInFlight: defaultMaxInFlight}
	for _, o := range opts {
		o.queue(&cfg)
	}
	m, err := c.newMember(ctx, wire.KindQueue, name, filter, &cfg)
	if err != nil {
		return nil, err
	}
	q := &Queue{
		m:           m,
		maxInFlight: cfg.maxInFlight,
		ackWait:     cmp.Or(cfg.settings.AckWait, defaultAckWait),
		// Start with one record, so that a slow worker does not hold records that others could process (see
		// growLocked).
		holdLimit: 1,
		onDemand:  cfg.onDemand,
	}
	if q.onDemand {
		q.holdLimit = q.maxInFlight
	}
	m.newPart = func(p *memberPart) partKind { return &queuePart{memberPart: p, q: q} }
	m.flushLocked = q.flushLocked
	m.onPanic = q.failFetched
	m.request.Keep = cfg.settings.Unset() &^ cfg.given
	if err := m.join(ctx, cfg.start); err != nil {
		return nil, err
	}
	return q, nil
}

// All yields the records that the queue gives to this application. The application must answer each with Ack, Nak or
// Reject, in the loop or later. Several goroutines may iterate at the same time: each record goes to one of them. All
// ends when ctx ends, when the queue or the client is closed, or when the loop ends. The application may keep the
// records. If the loop panics, its record gets a Nak.
//
// An error comes with an empty Delivery. After ErrOffsetRange, ErrDataLoss, ErrUnknownStream, ErrChecksum and
// ErrMalformed the application can continue the loop, as with Subscription.All. Any other error ends the iteration.
func (q *Queue) All(ctx context.Context) iter.Seq2[Delivery, error] {
	return func(yield func(Delivery, error) bool) {
		var current Delivery
		defer func() { current.failAfterPanic() }()
		for {
			d, final, err := q.next(ctx)
			current = d
			more := yield(d, err)
			current = Delivery{}
			if !more || final {
				return
			}
		}
	}
}

// Each calls f with every record, and answers: with Ack if f returns nil, otherwise with Nak, and the text of the error
// becomes the reason. It returns the first error of the iteration. To process several records at a time, call Each in
// several goroutines.
func (q *Queue) Each(ctx context.Context, f func(Delivery) error) error {
	for d, err := range q.All(ctx) {
		if err != nil {
			return err
		}
		if err := f(d); err != nil {
			d.Fail(err.Error())
		} else {
			d.Ack()
		}
	}
	return nil
}

// receive waits for a record. atOnce says that the application gets it now, and not with a batch.
func (q *Queue) receive(ctx context.Context, atOnce bool) (d Delivery, final bool, err error) {
	m := q.m
	for {
		if ctx.Err() != nil {
			return d, true, context.Cause(ctx)
		}
		q.taking.Lock()
		ok, begun, err := q.take(&d, atOnce)
		q.taking.Unlock()
		if begun { // before the application has the record, as it may crash
			d.session.cn.out.writeAndWait(ctx, d.session.cn.dead)
		}
		if ok || err != nil {
			return d, false, err
		}
		m.mu.Lock()
		if len(m.queue) > 0 {
			// A frame has arrived since take looked.
			m.mu.Unlock()
			continue
		}
		if err := m.err; err != nil {
			m.mu.Unlock()
			return d, true, err
		}
		q.needMoreLocked()
		q.waiting++
		m.mu.Unlock()
		select {
		case <-m.wake:
		case <-m.done:
		case <-ctx.Done():
		}
		m.mu.Lock()
		q.waiting--
		m.mu.Unlock()
	}
}

// needMoreLocked tells the nodes that the application has taken all records, and waits for more.
func (q *Queue) needMoreLocked() {
	q.flushLocked()
	if q.onDemand {
		q.askLocked()
	} else {
		q.growLocked()
		if q.idle {
			q.setLimitLocked(q.holdLimit)
		}
	}
}

// take sets d to the next record that has arrived, without waiting. The caller holds q.taking. If begun is true, take has
// queued a frame that tells the node of the delivery, and the caller must write it.
func (q *Queue) take(d *Delivery, atOnce bool) (ok, begun bool, err error) {
	m := q.m
	for {
		if q.open {
			got, err := q.records.next(&d.Record)
			if err != nil {
				return false, false, q.damage.check(&q.records, err)
			}
			s := q.records.d.session
			p := s.p.kind.(*queuePart)
			m.mu.Lock()
			q.unread--
			switch {
			case !got || !s.live: // what is left of a lost session is redelivered
				q.open = false
				q.unread = 0
				q.records.endLocked()
			case p.isDoneLocked(&d.Record, &q.records.d):
				// The application has acked this record already, so ack it again without delivering it.
				p.held++
				p.doneLocked(d.Offset)
			default:
				p.held++
				p.keyed = p.keyed || len(d.Key) > 0
				q.taken++
				if q.onDemand {
					q.wanted--
					s.allowance.unused = 0
				}
				d.session = s
				d.Deliveries = int(q.records.d.deliveries)
				// A signal wakes only one goroutine. Pass it on, because more records may be ready.
				if q.waiting > 0 {
					m.signalLocked()
				}
				if len(q.answeredFlags) == 0 {
					q.answeredFlags = make([]answerState, 64)
				}
				d.answered = &q.answeredFlags[0]
				q.answeredFlags = q.answeredFlags[1:]
				begun = atOnce && p.beginLocked(d, q.records.d.arrived)
				m.mu.Unlock()
				return true, begun, nil
			}
			m.mu.Unlock()
			continue
		}
		m.mu.Lock()
		if len(m.queue) == 0 {
			m.mu.Unlock()
			return false, false, nil
		}
		next := m.takeLocked()
		q.unread = next.count
		m.mu.Unlock()
		if next.err != nil {
			return false, false, next.err
		}
		q.records.begin(next, next.header.First)
		q.open = true
	}
}

// growLocked asks for more records at a time if the application was quick, or if it takes more records before it has
// answered all.
func (q *Queue) growLocked() {
	more := q.taken >= q.holdLimit && time.Since(q.since) < growWithin
	for _, p := range q.m.parts {
		more = more || p.kind.(*queuePart).held >= q.holdLimit
	}
	if more && q.holdLimit < q.maxInFlight {
		q.setLimitLocked(min(2*q.holdLimit, q.maxInFlight))
	}
	q.taken = 0
	q.since = time.Now()
}

func (q *Queue) setLimitLocked(n int) {
	q.holdLimit = n
	q.idle = false
	for _, s := range q.m.sessionsLocked() {
		s.cn.out.add(wire.Credit{MaxInFlight: uint32(n)}.AppendTo(nil, s.corr))
		s.cn.out.writeSoon()
	}
}

// returnSoonLocked starts the timer that hands back prefetched records which the application does not take in time.
func (q *Queue) returnSoonLocked() {
	if q.timer == nil && q.m.err == nil {
		q.timer = time.AfterFunc(q.ackWait/4, q.returnOld)
	}
}

// returnOld gives records back that have waited for the application for too long, so that other workers get them.
func (q *Queue) returnOld() {
	q.taking.Lock()
	defer q.taking.Unlock()
	m := q.m
	m.mu.Lock()
	defer m.mu.Unlock()
	q.timer = nil
	before := time.Now().Add(-q.ackWait / 4)
	headIsOld := func() bool { return len(m.queue) > 0 && m.queue[0].err == nil && m.queue[0].arrived.Before(before) }
	openIsOld := q.open && q.records.d.arrived.Before(before)
	if openIsOld || headIsOld() {
		if q.holdLimit > 1 {
			// This must come first. The node takes a new limit as a sign that the worker is ready for records, and the
			// returned records as a sign that it is not.
			q.setLimitLocked(1)
		}
		q.idle = true
	}
	if openIsOld {
		q.returnLocked(&q.records)
		q.open = false
	}
	for headIsOld() {
		d := m.takeLocked()
		var rest deliveredRecords
		rest.begin(d, d.header.First)
		q.returnLocked(&rest)
	}
	if q.open || len(m.queue) > 0 {
		q.returnSoonLocked()
	}
}

// returnLocked hands the unread records of dr back to the node, for other workers.
func (q *Queue) returnLocked(dr *deliveredRecords) {
	var offsets spans
	var r Record
	for {
		// Records that do not decode are skipped. next always advances after an error, so the loop ends.
		ok, err := dr.next(&r)
		if !ok && err == nil {
			break
		}
		if ok {
			offsets.add(span{r.Offset, r.Offset + 1})
		}
	}
	s := dr.d.session
	dr.endLocked()
	for _, o := range offsets {
		if s.live {
			s.p.kind.(*queuePart).sendLocked(wire.Consumed{
				Offset:  o.start,
				Count:   o.end - o.start,
				Outcome: wire.OutcomeReturn,
			})
		}
	}
}

// Flush waits until all answers that the application has given are stored. ErrNotHeld means that some are not: they
// came too late, or the connection was lost before the node had stored them. The queue delivers these records again.
// While a partition with such answers has no leader, Flush waits for the next one.
func (q *Queue) Flush(ctx context.Context) error {
	q.m.mu.Lock()
	q.flushLocked()
	q.m.mu.Unlock()
	if q.m.awaitParts(ctx, func(p *memberPart) bool { return p.unsettledLocked() || p.kind.willResend() }) != nil {
		return context.Cause(ctx)
	}
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	for _, p := range q.m.parts { // the error below reports their unconfirmed acks
		p.unconfirmed = 0
		p.kind.(*queuePart).unconfirmedAcks = nil
	}
	late := q.unconfirmedAnswers
	q.unconfirmedAnswers = 0
	if late > 0 {
		return &Error{
			Code:    wire.CodeNotHeld,
			Value:   uint64(late),
			Message: fmt.Sprintf("%d acks came too late, or may not be stored: the queue delivers the unfinished jobs again", late),
		}
	}
	return nil
}

// Close sends the remaining answers and leaves the queue. Others get the records that the application has not answered,
// at once. All ends with ErrSubscriptionClosed. ErrUnknownOutcome means that some acks since the last Flush may not be
// stored, so that these records are redelivered.
//
// The unanswered records use up no delivery. But if Close runs during a panic, the first unanswered record of the last
// Fetch gets a Nak.
func (q *Queue) Close() error { return q.m.close() }

// flushLocked sends the answers that were collected.
func (q *Queue) flushLocked() {
	for _, p := range q.m.parts {
		p.kind.(*queuePart).flushLocked()
	}
}
