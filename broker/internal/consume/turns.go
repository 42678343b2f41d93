package consume

import "github.com/tidewire/tidewire/internal/consumers"

// A worker with a Share has one budget for all its partitions, so the queue needs a turn for each frame to it.

// Called has the queue use the turn for which the worker has waited. It reports whether the member is a worker.
func (m *Member) Called() bool {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	if m.gone || m.group.queue == nil {
		return false
	}
	m.waits = false
	if m.group.roster.listed == nil { // the queue has not begun, and may lack a majority
		m.Share.Pass()
	}
	m.pauseLocked()
	m.group.pumpLocked()
	return true
}

// Asked notes that the worker is ready for records, and reports whether it holds some.
func (m *Member) Asked() (holds bool) {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	m.worker.Ready()
	if !m.gone && !m.waits {
		m.group.pumpLocked()
	}
	return m.worker.Held() > 0
}

// followDemandLocked limits a worker to the records that it has asked for. Without demand it has room for one, so that
// the partition gets into its line when there is a record.
func (m *Member) followDemandLocked() {
	if m.Share != nil {
		m.worker.Max = min(m.inFlight, m.worker.Held()+max(1, m.Share.Budget.Demand()))
	}
}

// nextWorkerLocked returns the worker that gets the next frame, of up to so many bytes; nil if none has room.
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
		m.waits = true
		m.pauseLocked()
	}
}

// passTurnsLocked gives the turns that the queue has not used to other partitions.
func (g *group) passTurnsLocked() {
	for _, m := range g.members {
		if m.Share != nil && !m.waits {
			m.Share.Pass()
		}
	}
}
