package consume

import "github.com/tidewire/tidewire/internal/consumers"

// A worker with a Share has one prefetch budget for all its partitions. So a queue needs a turn, which reserves room in
// that budget, for each frame that it sends to the worker. See package prefetch.

// TurnGranted tells the queue that the worker has got the turn for which it waited. It returns false if the member has
// left, or is not a worker.
func (m *Member) TurnGranted() bool {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	if m.gone || m.group.queue == nil {
		return false
	}
	m.awaitsTurn = false
	if m.group.roster.listed == nil { // the queue has not begun, and may lack a majority
		m.Share.Pass()
	}
	m.updatePausedLocked()
	m.group.pumpLocked()
	return true
}

// RecordsRequested notes that the worker's application is ready for records, and reports whether the worker holds some.
func (m *Member) RecordsRequested() (holds bool) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	m.worker.Ready()
	if !m.gone && !m.awaitsTurn {
		m.group.pumpLocked()
	}
	return m.worker.Held() > 0
}

// followDemandLocked limits a worker to the number of records that it has asked for. Without demand, the limit still
// allows one more, so that the partition begins to wait for a turn when it has a record.
func (m *Member) followDemandLocked() {
	if m.Share != nil {
		m.worker.Max = min(m.maxInFlight, m.worker.Held()+max(1, m.Share.Budget.Demand()))
	}
}

// nextWorkerLocked returns the worker that gets the next frame, of up to this many bytes; nil if none has room.
func (g *group) nextWorkerLocked(now int64, bytes int) *consumers.Worker {
	for {
		w := g.queue.Turn(now)
		if w == nil {
			return nil
		}
		m := g.memberOf(w)
		if m.Share == nil || m.Share.Claim(bytes) > 0 {
			m.followDemandLocked()
			return w
		}
		// The worker has to wait for a turn. Pausing it makes Turn pick another worker in the next round.
		m.awaitsTurn = true
		m.updatePausedLocked()
	}
}

// passTurnsLocked gives the turns that the queue has not used to other partitions.
func (g *group) passTurnsLocked() {
	for _, m := range g.members {
		if m.Share != nil && !m.awaitsTurn {
			m.Share.Pass()
		}
	}
}
