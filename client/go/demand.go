package client

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// This file implements the queue option OnDemand, with which nodes send only as many records as the application waits
// for. The client tells each node its demand, a number of records, and tracks that in the node's allowance
// (prefetch.go). A paused queue uses the same means to get none.

// next waits for a record. With OnDemand it first asks for one.
func (q *Queue) next(ctx context.Context) (d Delivery, final bool, err error) {
	q.want(1)
	const atOnce = true
	d, final, err = q.receive(ctx, atOnce)
	if err != nil {
		q.stopWanting(1)
	} else {
		q.stopWanting(0)
	}
	return d, final, err
}

// want notes that the application waits for n more records.
func (q *Queue) want(n int) {
	if !q.onDemand {
		return
	}
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	q.wanted += n
	q.askLocked()
}

// stopWanting notes that the application waits for n fewer records. If it then waits for none, the client cancels its
// demand and hands the prefetched records back, for other workers.
func (q *Queue) stopWanting(n int) {
	if !q.onDemand {
		return
	}
	q.taking.Lock()
	defer q.taking.Unlock()
	m := q.m
	m.mu.Lock()
	defer m.mu.Unlock()
	q.wanted -= n
	if q.wanted > 0 {
		return
	}
	for _, a := range m.allowances {
		if a.asked > 0 {
			a.askForLocked(0)
		}
	}
	q.returnAllLocked()
}

// returnAllLocked hands back all records that the application has not taken. The caller also holds taking.
func (q *Queue) returnAllLocked() {
	m := q.m
	if q.open {
		q.returnLocked(&q.records)
		q.open = false
		q.unread = 0
	}
	frames := m.queue
	m.queue = nil
	for _, d := range frames {
		// An error is not a record, and the application must still get it.
		if d.err != nil {
			m.queue = append(m.queue, d)
			continue
		}
		var rest deliveredRecords
		rest.begin(d, d.header.First)
		q.returnLocked(&rest)
	}
}

// askLocked asks the nodes for the records that the application waits for and that have not arrived. The client cannot
// know which node has records, so it asks each for an equal share, and for at least 1.
func (q *Queue) askLocked() {
	missing := q.wanted - q.unread
	for i := range q.m.queue {
		missing -= q.m.queue[i].count
	}
	nodes := q.m.allowances
	if missing <= 0 || q.paused || len(nodes) == 0 {
		return
	}
	q.favorLocked()
	if q.favored != nil {
		nodes = []*allowance{q.favored}
	}
	share := (missing + len(nodes) - 1) / len(nodes)
	for _, a := range nodes {
		// Ask again only when at least half of the node's share has arrived, so that not every record costs a frame.
		if 2*a.asked <= share {
			a.askForLocked(share - a.asked)
		}
	}
}

const (
	// maxLateFrames is how many frames of a node may arrive too late to be used, in a row, before the worker favors it.
	maxLateFrames = 4
	// headStart is how long a favored node may take to answer, besides two round trips.
	headStart = 10 * time.Millisecond
)

// favorLocked lets a node whose records always come too late answer alone, for a moment. Otherwise a worker would get
// records only from the nearest node, as long as that has some.
func (q *Queue) favorLocked() {
	if q.favored != nil && len(q.favored.sessions) > 0 {
		return
	}
	q.favored = nil
	a := slices.MaxFunc(q.m.allowances, func(a, b *allowance) int { return a.unused - b.unused })
	if a.unused < maxLateFrames {
		return
	}
	q.favored = a
	a.unused = 0
	time.AfterFunc(headStart+2*a.cn.roundTrip(), func() {
		q.m.mu.Lock()
		defer q.m.mu.Unlock()
		if q.favored == a {
			q.favored = nil
			q.askLocked()
		}
	})
}

// restateDemandLocked sends a node the worker's current demand, which replaces all earlier requests.
func (q *Queue) restateDemandLocked(a *allowance) {
	if !q.onDemand && !q.paused {
		a.askForLocked(wire.NoDemandLimit)
		return
	}
	a.askForLocked(0)
	if q.onDemand {
		q.askLocked()
	}
}

// askForLocked asks the node for n more records. With 0, it cancels all earlier requests.
func (a *allowance) askForLocked(n int) {
	a.sendLocked(wire.Credit{OnDemand: true, Records: uint32(n)})
	if n == 0 {
		a.asked = 0
	}
	a.asked += n
}

// demandedLocked handles a frame of a queue that has OnDemand or is paused. If the application does not wait for the
// records, it hands them back and returns nothing.
func (p *queuePart) demandedLocked(s *memberSession, d *delivered) (*delivered, error) {
	runs := d.runs
	for len(runs) > 0 {
		run, rest, err := wire.NextRun(runs)
		runs = rest
		for err == nil && len(run.Batches) > 0 {
			var b wire.Batch
			b, run.Batches, err = wire.NextBatch(run.Batches)
			d.count += int(b.Count)
		}
		if err != nil {
			return nil, err
		}
	}
	a := s.allowance
	a.asked = max(0, a.asked-d.count)
	a.unused++
	if p.q.favored == a {
		p.q.favored = nil
	}
	if p.q.wanted > 0 && !p.q.paused {
		return d, nil
	}
	late := deliveredRecords{}
	d.session = s
	late.begin(*d, d.header.First)
	p.q.returnLocked(&late)
	return nil, nil
}
