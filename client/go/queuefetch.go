package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// pollTime is how long a Fetch with a shorter wait may take to ask the leaders for the records that are ready.
const pollTime = time.Second

// Fetch returns n records, or fewer if no more have come after wait. If there are none, it returns none, without an
// error. The application must answer them like those of All. Several goroutines may call Fetch at the same time.
//
// wait may be longer than AckWait: Fetch extends the time of the records that it has collected. With a wait of 0, or
// one that is too short for an answer, it returns the records that are ready at the leaders. Asking them takes a second
// at most.
//
// With the option OnDemand, the queue sends only what is asked for, and records that come too late go to other workers
// at once.
//
// An error can come together with records. Errors are those of All.
func (q *Queue) Fetch(ctx context.Context, n int, wait time.Duration) (records []Delivery, err error) {
	if n < 1 {
		return nil, fmt.Errorf("tidewire: Fetch: %d records: ask for at least one", n)
	}
	b := jobBatch{q: q, size: n, index: make(map[jobKey]int)}
	q.want(n)
	err = b.await(ctx, wait)
	if err == nil && len(b.jobs) == 0 && wait < pollTime {
		err = b.poll(ctx, pollTime-max(wait, 0))
	}
	q.stopWanting(n - len(b.jobs))
	return b.finish(ctx), err
}

// jobBatch is the records that one Fetch has collected. They use up no delivery until the application has them.
type jobBatch struct {
	q    *Queue
	size int

	// Only Fetch changes these, with member.mu.
	jobs  []Delivery
	index map[jobKey]int // in jobs
	timer *time.Timer    // calls extend; nil before the first record
}

type jobKey struct {
	session *memberSession
	offset  uint64
}

func (b *jobBatch) full() bool { return len(b.jobs) == b.size }

// await collects the records that arrive within wait.
func (b *jobBatch) await(ctx context.Context, wait time.Duration) error {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for !b.full() {
		d, _, err := b.q.receive(waiting, false)
		switch {
		case err == nil:
			b.add(d)
		case err == context.DeadlineExceeded && ctx.Err() == nil:
			return nil
		default:
			return err
		}
	}
	return nil
}

// poll collects the records that are ready at the leaders. It asks each leader again as long as records come from it,
// because the credit may have stopped it.
func (b *jobBatch) poll(ctx context.Context, limit time.Duration) error {
	polling, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m := b.q.m
	frames := make(map[*memberSession]uint64) // by session: how many frames had arrived before its last POLL
	count := func(calls int) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.polling += calls
	}
	count(1)
	defer count(-1)
	for {
		var active []*memberSession
		m.mu.Lock()
		ended := m.err
		changed := m.changed
		pending := false // an answer or a session is still expected
		for _, p := range m.parts {
			s := p.session
			before, asked := frames[s]
			switch {
			case s == nil || !s.ready:
				// Wait only for a session that began to open recently, so that a partition that is down slows no call.
				pending = pending || time.Since(p.openBegan) < pollTime
			case !asked || before != s.frames:
				// The leader was not asked yet, or has sent records since the last POLL and may have more.
				frames[s] = s.frames
				active = append(active, s)
			default:
				awaitsPoll := s.polled < s.polls && !b.q.paused
				pending = pending || awaitsPoll
			}
		}
		m.mu.Unlock()
		drained := len(active) == 0 && !pending
		err := b.takeArrived()
		switch {
		case err != nil || b.full():
			return err
		case ended != nil:
			return ended
		case polling.Err() != nil || drained:
			return context.Cause(ctx)
		case len(active) > 0:
			b.q.sendPolls(active)
			continue
		}
		select {
		case <-changed:
		case <-polling.Done():
		}
	}
}

// sendPolls asks for more records.
func (q *Queue) sendPolls(sessions []*memberSession) {
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	q.needMoreLocked()
	for _, s := range sessions {
		if s.live {
			s.polls++
			s.cn.out.add(wire.Poll{Number: s.polls}.AppendTo(nil, s.corr))
			s.cn.out.writeSoon()
		}
	}
}

// takeArrived collects the records that wait in the client.
func (b *jobBatch) takeArrived() error {
	b.q.taking.Lock()
	defer b.q.taking.Unlock()
	for !b.full() {
		var d Delivery
		if ok, _, err := b.q.take(&d, false); !ok {
			return err
		}
		b.add(d)
	}
	return nil
}

// add adds a record to the batch, or replaces an earlier delivery of the same record.
func (b *jobBatch) add(d Delivery) {
	q := b.q
	key := jobKey{d.session, d.Offset}
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	taken := len(b.jobs) + 1
	if i, has := b.index[key]; has { // the process has stood still for longer than AckWait
		p := d.session.p.kind.(*queuePart)
		b.jobs[i] = d
		p.held = max(0, p.held-1)
	} else {
		b.index[key] = len(b.jobs)
		b.jobs = append(b.jobs, d)
	}
	if b.full() {
		b.dropLostLocked()
	}
	// take has counted this record as delivered. If it only replaced another, or lost records were dropped, the
	// application still waits for that many.
	if q.onDemand {
		q.wanted += taken - len(b.jobs)
	}
	if b.timer == nil {
		b.timer = time.AfterFunc(q.ackWait/4, b.extend)
	}
}

// dropLostLocked removes the records of sessions that have ended. The queue delivers them again.
func (b *jobBatch) dropLostLocked() {
	before := len(b.jobs)
	b.jobs = slices.DeleteFunc(b.jobs, func(d Delivery) bool { return !d.session.live })
	if len(b.jobs) < before {
		clear(b.index)
		for i, d := range b.jobs {
			b.index[jobKey{d.session, d.Offset}] = i
		}
	}
}

// extend gives the records another AckWait.
func (b *jobBatch) extend() {
	b.q.m.mu.Lock()
	defer b.q.m.mu.Unlock()
	if b.timer == nil { // Fetch has returned
		return
	}
	held := make(map[*queuePart]spans)
	for _, d := range b.jobs {
		if p := d.session.p.kind.(*queuePart); d.session.live {
			offsets := held[p]
			offsets.add(span{d.Offset, d.Offset + 1})
			held[p] = offsets
		}
	}
	for p, offsets := range held {
		for _, r := range offsets {
			p.sendLocked(wire.Consumed{Offset: r.start, Count: r.end - r.start, Outcome: wire.OutcomeExtend})
		}
	}
	b.timer.Reset(b.q.ackWait / 4)
}

// finish returns the records for the application. It first tells the nodes that their processing begins, so that the
// delivery counts even if a record crashes the application.
func (b *jobBatch) finish(ctx context.Context) []Delivery {
	q := b.q
	told := make(map[*conn]bool)
	q.m.mu.Lock()
	if b.timer != nil {
		b.timer.Stop()
		b.timer = nil
	}
	b.dropLostLocked()
	now := time.Now()
	for i := range b.jobs {
		if d := &b.jobs[i]; d.session.p.kind.(*queuePart).beginLocked(d, now) {
			told[d.session.cn] = true
		}
	}
	q.m.mu.Unlock()
	for cn := range told {
		cn.out.writeAndWait(ctx, cn.dead)
	}
	q.noteFetched(b.jobs)
	return b.jobs
}
