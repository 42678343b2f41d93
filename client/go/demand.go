package client

import (
	"context"

	"github.com/tidewire/tidewire/proto/wire"
)

// next waits for a record. With OnDemand it first asks for one.
func (q *Queue) next(ctx context.Context) (d Delivery, final bool, err error) {
	q.want(1)
	d, final, err = q.receive(ctx, true)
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

// stopWanting notes that the application waits for n records less. If it waits for none, other workers get what is on
// its way.
func (q *Queue) stopWanting(n int) {
	if !q.onDemand {
		return
	}
	q.taking.Lock()
	defer q.taking.Unlock()
	m := q.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if q.wanted -= n; q.wanted > 0 {
		return
	}
	for _, s := range m.sessionsLocked() {
		if p := s.p.kind.(*queuePart); p.asked > 0 {
			p.askForLocked(0)
		}
	}
	q.returnAllLocked()
}

// returnAllLocked hands back all records that the application has not taken. The caller also holds taking.
func (q *Queue) returnAllLocked() {
	m := q.m
	if q.open {
		q.returnLocked(&q.records)
		q.open, q.left = false, 0
	}
	frames := m.queue
	m.queue = nil
	for _, d := range frames {
		if d.err != nil {
			m.queue = append(m.queue, d)
			continue
		}
		var rest deliveredRecords
		rest.begin(d, d.header.First)
		q.returnLocked(&rest)
	}
}

// askLocked asks the partitions for the records that the application waits for and that have not arrived. Nobody knows
// which partition has records, so each gets an equal part of the question, and at least 1.
func (q *Queue) askLocked() {
	missing := q.wanted - q.left
	for i := range q.m.queue {
		missing -= q.m.queue[i].count
	}
	sessions := q.m.sessionsLocked()
	if missing <= 0 || q.paused || len(sessions) == 0 {
		return
	}
	share := (missing + len(sessions) - 1) / len(sessions)
	for _, s := range sessions {
		if p := s.p.kind.(*queuePart); 2*p.asked <= share {
			p.askForLocked(share - p.asked)
		}
	}
}

// askForLocked asks for n more records. With 0, the node sends none of those that it was asked for.
func (p *queuePart) askForLocked(n int) {
	p.session.cn.out.add(wire.Credit{Bytes: p.owed, OnDemand: true, Records: uint32(n)}.AppendTo(nil, p.session.corr))
	p.session.cn.out.writeSoon()
	if p.owed = 0; n == 0 {
		p.asked = 0
	}
	p.asked += n
}

// demandedLocked handles a frame of a queue that has OnDemand or is paused. If the application does not wait for the
// records, it hands them back and returns nothing.
func (p *queuePart) demandedLocked(s *memberSession, d *delivered) (*delivered, error) {
	for runs := d.runs; len(runs) > 0; {
		run, rest, err := wire.NextRun(runs)
		for runs = rest; err == nil && len(run.Batches) > 0; {
			var b wire.Batch
			b, run.Batches, err = wire.NextBatch(run.Batches)
			d.count += int(b.Count)
		}
		if err != nil {
			return nil, err
		}
	}
	p.asked = max(0, p.asked-d.count)
	if p.q.wanted > 0 && !p.q.paused {
		return d, nil
	}
	late := deliveredRecords{}
	d.session = s
	late.begin(*d, d.header.First)
	p.q.returnLocked(&late)
	return nil, nil
}
