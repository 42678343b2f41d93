package consume

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/consume/prefetch"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/storage"
)

// damageRetry is how long a queue waits after a failed read before it tries again. Another replica may have the
// records.
const damageRetry = time.Second

// joinQueueLocked adds a worker to a queue.
func (g *group) joinQueueLocked(m *Member) {
	if g.queue == nil {
		// Hold back the pump until the acks of earlier members are applied. If they were applied between two records of
		// a key, only the older record would be redelivered.
		g.queue = consumers.NewQueue(g.consumer)
		g.queue.KeepsFailed = func() bool { return g.partition.keepsFailedLocked(g.consumer) }
		g.pumping = true
		g.afterLocked(func() {
			g.loadRosterLocked()
			g.pumping = false
			g.repeatWarningsLocked()
			g.pumpLocked()
		})
	}
	g.queue.Join(&m.worker)
	g.admitLocked(m)
	g.pumpLocked()
	g.startDeadLettersLocked()
}

// pumpLocked starts the pump, the goroutine that delivers the queue's records, or tells the running one to look for
// work again. An idle queue has no goroutine.
func (g *group) pumpLocked() {
	g.pumpAgain = true
	if g.pumping || g.ended {
		return
	}
	g.setCaughtUp(false)
	g.pumping = g.partition.node.Requests.Go(func() { g.partition.node.pump(g) })
}

// Pumping reports whether the pump of the member's queue is running, or is about to start.
func (m *Member) Pumping() bool {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	return m.group.pumping
}

// wakeAfter starts the pump after this time.
func (g *group) wakeAfter(wait time.Duration) {
	if g.timer != nil {
		g.timer.Reset(wait)
		return
	}
	g.timer = time.AfterFunc(wait, func() {
		g.partition.mu.Lock()
		defer g.partition.mu.Unlock()
		g.pumpLocked()
	})
}

func (g *group) memberOf(w *consumers.Worker) *Member {
	for _, m := range g.members {
		if &m.worker == w {
			return m
		}
	}
	panic("broker: a queue gave records to a worker that has left")
}

// updatePausedLocked updates whether the queue may deliver to the member. It may not while the queue is paused, or
// while the member has no credit or does not read its connection. Only the connection's event loop can tell whether the
// member reads and is below its rate limits, so the queue also waits if it is far ahead of that loop.
func (m *Member) updatePausedLocked() {
	unsent := m.unsentBytes
	noCredit := m.credit <= 0
	// AtOnce is set only if the client's quota limits its frames (pump.take). Such a member gets one frame at a time.
	throttled := m.unsentBytes > 0 && m.worker.AtOnce > 0
	if m.parked || throttled { // treat it like a member that has a full buffer
		unsent = prefetch.MostUnsent
	}
	if m.Share != nil {
		m.Share.SetUnsent(unsent)
		noCredit = m.awaitsTurn
	}
	noRoom := noCredit || unsent >= prefetch.MostUnsent
	paused := m.group.paused || m.tooOld != nil || noRoom
	if wasPaused := m.worker.Paused; wasPaused != paused {
		m.worker.Paused = paused
		if wasPaused {
			m.group.pumpLocked()
		}
	}
}

// handleReadError handles a failed read of the pump. It skips records that are deleted or lost, and then returns true:
// the pump continues. After most other errors, the queue tries again later.
func (g *group) handleReadError(err error, claimant *Member) (more bool) {
	p := g.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	g.passTurnsLocked()
	if g.ended || len(g.members) == 0 { // the next member learns of the error
		g.pumping = false
		return false
	}
	switch gap := replica.AsReadError(err); {
	case gap.Why == replica.Deleted || gap.Why == replica.Lost:
		g.skipGapLocked(gap)
		if claimant != nil {
			// The gap cannot be read, so the claims in it could never be checked, and the pump would return here
			// forever.
			claimant.claims.decideBelow(gap.End)
		}
	case errors.Is(err, storage.ErrClosed):
		g.endLocked(p.part.NotLeader())
		g.pumping = false
		return false
	default:
		p.part.YieldIfDamaged(err)
		p.node.Log.Error("a queue cannot read its records and tries again",
			zap.String("consumer", g.consumer.Name), zap.String("stream", p.part.Stream().Name),
			zap.Uint32("partition", p.part.Number), zap.Error(err))
		g.pumping = false
		g.wakeAfter(damageRetry)
		return false
	}
	p.flushLocked()
	return true
}

// skipGapLocked skips records that are deleted or lost, and warns a member. The queue must have a member.
func (g *group) skipGapLocked(gap replica.ReadError) {
	p := g.partition
	if gap.Why == replica.Deleted {
		g.loseDeletedLocked()
		return
	}
	g.memberToWarnLocked().Client.Warn(gap.ForClient)
	p.node.Log.Error("a queue skips corrupt records",
		zap.String("consumer", g.consumer.Name), zap.String("stream", p.part.Stream().Name),
		zap.Uint32("partition", p.part.Number), zap.Error(&gap))
	g.queue.Pass(consumers.Range{Start: gap.Start, End: gap.End}, &p.commands)
}
