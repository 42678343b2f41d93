package client

import (
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

// Normally a producer keeps its open batch until the batches in flight are acknowledged. Over a long round trip, that
// would add up to one more round trip to each record. So if the network dominates the latency, the producer sends the
// open batch early, at intervals of a fraction of the round trip.

const (
	// maxEarlyBatches is the most early batches in one round trip. Compression needs larger batches, and so gets fewer.
	maxEarlyBatches           = 32
	maxEarlyCompressedBatches = 4
	// minEarlyGap is the shortest interval between early batches, which limits their CPU cost.
	minEarlyGap = 250 * time.Microsecond
	// busyRoundTrips: if an ack takes more round trips than this, CPU, disk or bandwidth dominate, not the distance.
	busyRoundTrips = 3
)

// pipeline is what a producer needs to decide whether it sends the open batch while others are in flight.
type pipeline struct {
	replication time.Duration // the round trip between the leader and a majority, from DISTANCE
	latency     time.Duration // average time from sending a batch to its ack
	lastSent    time.Time
	timer       *time.Timer // sends the open batch when the gap after lastSent ends
	armed       bool        // timer is running
}

// network returns the part of an ack's latency that the network causes, or 0 if that is too short to matter.
func (pl *pipeline) network(cn *conn) time.Duration {
	if d := cn.roundTrip() + pl.replication; d >= link.Far {
		return d
	}
	return 0
}

// sent notes the time at which b is sent, if the round trip is long enough to matter.
func (pl *pipeline) sent(cn *conn, b *batch) {
	b.sentAt = time.Time{}
	if pl.network(cn) > 0 {
		b.sentAt = time.Now()
		pl.lastSent = b.sentAt
	}
}

// acked updates the round trip and the moving average of the latency when b is acknowledged.
func (pl *pipeline) acked(cn *conn, b *batch) {
	if !b.sentAt.IsZero() {
		took := time.Since(b.sentAt)
		cn.noteRoundTrip(took)
		pl.latency += (min(took, 2*busyRoundTrips*pl.network(cn)) - pl.latency) / 4 // a single stall is soon forgotten
	}
}

// maySendEarlyLocked reports whether the open batch leaves now, although others are in flight. If it may leave a moment later,
// a timer sends it.
func (p *producer) maySendEarlyLocked(cn *conn) bool {
	pl := &p.pipeline
	network := pl.network(cn)
	waitsForNetwork := network > 0 && pl.latency <= busyRoundTrips*network
	if !waitsForNetwork || pl.armed || p.inFlight >= 2*maxEarlyBatches {
		return false
	}
	gap := network / maxEarlyBatches
	if p.c.cfg.compress || p.open.compress {
		gap = network / maxEarlyCompressedBatches
	}
	wait := max(gap, minEarlyGap) - time.Since(pl.lastSent)
	if wait <= 0 {
		return true
	}
	pl.armed = true
	if pl.timer == nil {
		pl.timer = time.AfterFunc(wait, p.endGap)
	} else {
		pl.timer.Reset(wait)
	}
	return false
}

// endGap runs when the timer of maySendEarlyLocked fires, and sends the open batch if it may leave now.
func (p *producer) endGap() {
	p.mu.Lock()
	p.pipeline.armed = false
	s := p.session
	queued := p.sendLocked()
	p.mu.Unlock()
	if queued {
		s.cn.out.writeNow()
	}
}

// setDistance handles a DISTANCE.
func (p *producer) setDistance(s *session, replication time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session == s {
		p.pipeline.replication = replication
	}
}

// roundTrip returns the shortest time in which the node has answered. Load adds to most answers, but hardly to all.
func (cn *conn) roundTrip() time.Duration { return time.Duration(cn.minRoundTrip.Load()) }

// noteRoundTrip records how long an answer took, if it is the fastest so far. Only the reader goroutine calls it.
func (cn *conn) noteRoundTrip(d time.Duration) {
	if d >= 0 && d < cn.roundTrip() {
		cn.minRoundTrip.Store(int64(d))
	}
}
