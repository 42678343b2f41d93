package client

import (
	"cmp"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Delivery is a record of a queue that this application has to process and to answer. Its methods do not wait: the
// client collects answers and sends them together. Queue.Flush waits until they are stored. Only the first answer
// counts.
type Delivery struct {
	Record
	// Deliveries says how often the queue has delivered the record, including this time, so it is at least 1. After a
	// failure of a node it can be too low.
	Deliveries int

	session  *memberSession
	answered *answerState // guarded by member.mu
	slot     int          // in the jobTable of its partition
}

// answerState says how the application has answered a Delivery.
type answerState struct {
	given bool
	ends  bool // the answer is an ack or a rejection, so no other worker gets the record
}

// Ack tells the queue that the record is done. Nobody gets it again.
func (d Delivery) Ack() { d.answer(wire.Consumed{Outcome: wire.OutcomeDone}) }

// Nak tells the queue that processing the record has failed. Any worker gets it again after delay, or after the Backoff
// of the queue if delay is 0. After MaxDeliveries it becomes a failed job or a dead letter.
func (d Delivery) Nak(delay time.Duration) {
	d.answer(wire.Consumed{Outcome: wire.OutcomeRetry, Delay: wholeMs(delay)})
}

// Fail is Nak(0) with a reason. The reason appears in `tidewire consumer show` and in a failed job or dead letter.
func (d Delivery) Fail(reason string) {
	d.answer(wire.Consumed{Outcome: wire.OutcomeRetry, Reason: reason})
}

// Extend tells the queue that the application needs more time: more from now on, or another AckWait if more is 0.
func (d Delivery) Extend(more time.Duration) {
	d.answer(wire.Consumed{Outcome: wire.OutcomeExtend, Delay: wholeMs(more)})
}

// KeepAlive extends the record again and again, until the application calls stop. It is for work whose duration is not
// known. If the process ends or loses its connection, another worker gets the record as usual.
func (d Delivery) KeepAlive() (stop func()) {
	if d.session == nil {
		return func() {}
	}
	q := d.session.p.kind.(*queuePart).q
	var timer *time.Timer // guarded by member.mu; nil after stop
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	timer = time.AfterFunc(q.ackWait/4, func() {
		d.Extend(0)
		q.m.mu.Lock()
		defer q.m.mu.Unlock()
		if timer != nil && q.m.err == nil {
			timer.Reset(q.ackWait / 4)
		}
	})
	return func() {
		q.m.mu.Lock()
		defer q.m.mu.Unlock()
		if timer != nil {
			timer.Stop()
			timer = nil
		}
	}
}

// Reject tells the queue that the record can never be processed. The queue keeps it as a failed job with this reason,
// until it is redriven or discarded. With DeadLetter it becomes a dead letter, and reason is in its headers. Without
// DeadLetter, a queue drops it if it has the setting discard_failed, or if the cluster is held at data format 21.
func (d Delivery) Reject(reason string) {
	d.answer(wire.Consumed{Outcome: wire.OutcomeReject, Reason: reason})
}

// wholeMs rounds d up to whole milliseconds, so that a short time does not become 0, which selects a default.
func wholeMs(d time.Duration) time.Duration {
	return max(0, d+time.Millisecond-1).Truncate(time.Millisecond)
}

// answer sends the outcome c for this record, or keeps it for the next leader. After any outcome but Extend, later
// calls do nothing.
func (d Delivery) answer(c wire.Consumed) {
	if d.session == nil {
		return // the application has ignored an error of the iteration
	}
	p := d.session.p.kind.(*queuePart)
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if d.answered.given {
		return
	}
	d.answered.given = c.Outcome != wire.OutcomeExtend
	d.answered.ends = c.Outcome == wire.OutcomeDone || c.Outcome == wire.OutcomeReject
	c.Offset = d.Offset
	c.Count = 1
	j := p.jobs.of(&d)
	if j != nil && d.answered.given {
		p.jobs.remove(d.slot)
	} else if j != nil {
		j.since = time.Now()
		j.wait = cmp.Or(c.Delay, p.q.ackWait)
		j.extended = true
	}
	a := answerOf(c)
	if c.Outcome == wire.OutcomeRetry || c.Outcome == wire.OutcomeReject {
		a.failure = &jobFailure{Consumed: c, deliveries: uint32(d.Deliveries)}
	}
	if c.Outcome == wire.OutcomeExtend {
		a.extends = d.answered
	}
	switch {
	case j == nil && !d.session.live:
		// The session has ended, and the worker no longer claims the job. Remember an ack for the case of a redelivery.
		p.lostLocked(d.session, a)
		p.sendAgainLocked(a.span)
	case p.betweenLeaders:
		// No leader has answered the claims yet, so the answer must wait (claims.go).
		p.carryLocked(d.session, a)
	case c.Outcome == wire.OutcomeExtend:
		p.unsettled = append(p.unsettled, a)
		p.session.consumedLocked(c)
	case a.failure != nil:
		p.held = max(0, p.held-1)
		p.failLocked(a)
	default:
		p.held = max(0, p.held-1)
		if len(d.Key) > 0 {
			p.ackedLocked(d.Offset)
		}
		p.doneLocked(d.Offset)
	}
}
