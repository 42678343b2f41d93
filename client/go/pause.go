package client

import "github.com/tidewire/tidewire/proto/wire"

// pauses says which partitions of a consumer group the application has paused.
type pauses struct {
	all  bool
	some map[PartitionID]bool
}

func (ps *pauses) has(p *consumerPart) bool { return ps.all || ps.some[p.id()] }

// Pause stops the delivery of records to this member until Resume. The iteration waits meanwhile, but still yields
// errors and runs the rebalance callbacks. The member keeps its partitions and can commit. Any goroutine may call Pause,
// also a handler. To pause all members, use package admin or `tidewire consumer pause`.
func (c *Consumer) Pause() { c.changePauses(func(ps *pauses) { ps.all = true }) }

// Resume undoes Pause, but not PausePartitions. Each partition continues with its next record.
func (c *Consumer) Resume() { c.changePauses(func(ps *pauses) { ps.all = false }) }

// PausePartitions is Pause for exactly these partitions. A pause also holds if its partition is assigned later.
func (c *Consumer) PausePartitions(partitions ...PartitionID) {
	c.changePauses(func(ps *pauses) {
		if ps.some == nil {
			ps.some = make(map[PartitionID]bool)
		}
		for _, id := range partitions {
			ps.some[id] = true
		}
	})
}

// ResumePartitions undoes PausePartitions for exactly these partitions. It does not undo Pause.
func (c *Consumer) ResumePartitions(partitions ...PartitionID) {
	c.changePauses(func(ps *pauses) {
		for _, id := range partitions {
			delete(ps.some, id)
		}
	})
}

func (c *Consumer) changePauses(change func(*pauses)) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	change(&c.paused)
	for _, s := range c.m.sessionsLocked() {
		paused := c.paused.has(s.p.kind.(*consumerPart))
		s.tellPausedLocked(paused)
		if !paused {
			s.requeueLocked()
		}
	}
	if p := c.part; p != nil && c.paused.has(p) {
		// Stop in the middle of the current frame, and keep the frame for after the pause.
		alreadyStopped := c.skipFrame.Swap(true)
		if !alreadyStopped {
			p.session.requeueLocked(c.records.d)
		}
	}
}

// tellPausedLocked tells the node that the partition is paused or resumed. The node then does not treat a paused member as
// hanging, and gives its prefetch budget to other partitions.
func (s *memberSession) tellPausedLocked(paused bool) {
	if s.paused != paused && s.live {
		s.paused = paused
		s.cn.out.add(wire.Paused{Paused: paused}.AppendTo(nil, s.corr))
		s.cn.out.writeSoon()
	}
}

// parkLocked takes the frames of paused partitions off the front of the queue. The node gets no credit for them.
func (c *Consumer) parkLocked() {
	m := c.m
	for len(m.queue) > 0 && m.queue[0].err == nil {
		s := m.queue[0].session
		if !c.paused.has(s.p.kind.(*consumerPart)) {
			return
		}
		s.parkLocked(m.takeLocked())
	}
}

// Pause stops the delivery of records to this worker until Resume. Other workers get its prefetched records, which use
// up no delivery. The worker can still ack the records that it has. Any goroutine may call Pause, also a handler.
func (q *Queue) Pause() {
	q.taking.Lock()
	defer q.taking.Unlock()
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	q.paused = true
	for _, a := range q.m.allowances {
		a.askForLocked(0)
	}
	for _, s := range q.m.sessionsLocked() {
		s.tellPausedLocked(true)
	}
	q.returnAllLocked()
}

// Resume undoes Pause.
func (q *Queue) Resume() {
	q.m.mu.Lock()
	defer q.m.mu.Unlock()
	if !q.paused {
		return
	}
	for _, s := range q.m.sessionsLocked() {
		s.tellPausedLocked(false)
	}
	q.paused = false
	if q.onDemand {
		q.askLocked()
		return
	}
	for _, a := range q.m.allowances {
		a.askForLocked(wire.NoDemandLimit)
	}
}
