package broker

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/raft"
)

// keep runs retention and purges deleted streams until the node stops.
func (n *Node) keep() {
	tick := time.NewTicker(n.config().KeepInterval)
	defer tick.Stop()
	clock := newDeleteTime(n.config().Clock, n.log)
	noted, err := n.data.readClock()
	if err != nil {
		n.log.Warn("the file with what this node knew about its clock cannot be read", zap.Error(err))
	}
	clock.note = n.data.writeClock
	clock.start(noted, n.config().DeleteGrace)
	waited := loadGraceTime(n.data, n.log)
	defer waited.save()
	var idle idleMemory
	for {
		n.startMissing()
		n.removePurged()
		n.expireConsumers(time.Now())
		n.watchProgress(time.Now())
		before := clock.last
		now, settle, grace := clock.look(), n.config().ClockSettle, n.config().DeleteGrace
		waited.count(n.catalog.State().Streams, clock.last-before, grace)
		agree := n.clocksAgree()
		trusted := agree && clock.trusted(settle)
		n.clockDoubt.Store(!trusted)
		n.trusted.Store(nil)
		if trusted {
			n.trusted.Store(&now)
		}
		n.retain(now, trusted)
		steady := agree && clock.trusted(max(settle, grace))
		if steady {
			clock.settled()
		}
		n.purgeDeleted(func(st *cluster.Stream) bool {
			return now.UnixMilli()-st.Deleted >= grace.Milliseconds() && (steady || waited.over(st, grace))
		})
		idle.look()
		if !n.untilNext(tick) {
			return
		}
	}
}

// untilNext waits until it is time to look at all partitions. Meanwhile, a partition that seals a segment deletes at once what exceeds its
// limits of size and number. It returns false when the node stops.
func (n *Node) untilNext(tick *time.Ticker) bool {
	for {
		select {
		case p := <-n.sealed:
			if n.partitions.all()[partKey{p.stream().ID, p.number}] == p && p.raft.IsLeader() && n.mayDelete() { // only while p is open
				n.retainIn(p, time.Time{})
			}
		case <-tick.C:
			return true
		case <-n.reconfigured:
			tick.Reset(n.config().KeepInterval)
			return true
		case <-n.ctx.Done():
			return false
		}
	}
}

// mostSealed is how many partitions may wait to be looked at by themselves. The others are looked at with all.
const mostSealed = 256

// segmentSealed is called by the goroutine that writes to the partition's log. It does not block.
func (n *Node) segmentSealed(p *partition) {
	select {
	case n.sealed <- p:
	default:
	}
}

// startMissing starts partitions that could not be started when their stream was created.
func (n *Node) startMissing() {
	if n.clustered && !n.caughtUp.Load() {
		return // Start calls it again
	}
	for _, st := range n.catalog.State().Living() {
		if !n.serves(st) {
			n.tryStart(st)
		}
	}
}

// startHere starts this node's new replicas of a stream. The node stays ready meanwhile.
func (n *Node) startHere(st *cluster.Stream) {
	defer n.partitions.starting(st.ID)()
	n.tryStart(st)
}

// tryStart starts this node's replicas of a stream. It logs errors, as no caller waits for them.
func (n *Node) tryStart(st *cluster.Stream) {
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	if err := n.reopen(ctx, st); err != nil && n.ctx.Err() == nil && !errors.Is(err, cluster.ErrUnknownStream) {
		n.log.Error("a stream could not be started", zap.String("stream", st.Name), zap.Error(err))
	}
}

// removePurged removes data of purged streams that could not be removed at once, or that were left when the node was stopped or killed.
func (n *Node) removePurged() {
	for _, st := range n.catalog.State().Purged {
		if n.hasData(st) && !n.partitions.busy(st.ID) {
			n.requests.Go(func() { n.stopStream(st, true) })
		}
	}
}

// coolAfter is how long a log must be idle before it gives up the memory of its hot tail.
const coolAfter = 10 * time.Second

// coolLogs has idle logs leave the memory for hot tails to the logs that are in use, until the node stops.
func (n *Node) coolLogs() {
	for range n.every(coolAfter) {
		for _, p := range n.partitions.all() {
			p.raft.Cool()
		}
	}
}

// retain has each partition delete the records that its stream does not keep. now decides about their age only if it is trusted.
func (n *Node) retain(now time.Time, trusted bool) {
	if !n.mayDelete() {
		return
	}
	if !trusted {
		now = time.Time{}
	}
	for _, p := range n.partitions.all() {
		n.retainIn(p, now)
	}
}

// retainIn is retain for one partition. If now is zero, only size and number count. The leader decides for all replicas.
func (n *Node) retainIn(p *partition, now time.Time) {
	if !p.raft.IsLeader() {
		return
	}
	st := n.catalog.State().Streams[p.stream().ID]                    // p takes over an update a moment later
	if st == nil || st.Restoring || st.Tiering != nil || p.tiered() { // keepTiers looks after streams with tiering
		return
	}
	if keep := retentionOf(st, now); keep != (raft.Retention{}) {
		n.retainLocal(p, keep)
	}
}

// retentionOf returns the limits by which a stream deletes its oldest records. If now is zero, only size and number count.
func retentionOf(st *cluster.Stream, now time.Time) raft.Retention {
	r := st.Retention
	var keep raft.Retention
	if (r.MaxBytes > 0 || r.MaxRecords > 0) && !nats.KeepsWhenFull(st) {
		keep.Bytes, keep.Records = int64(min(r.MaxBytes, 1<<62)), r.MaxRecords
	}
	if !now.IsZero() && r.MaxAge > 0 {
		keep.Since = now.Add(-r.MaxAge)
	}
	return keep
}

func (n *Node) retainLocal(p *partition, keep raft.Retention) {
	_, err := p.raft.RetainWith(keep, consumersOf(p).countLost)
	n.retentionFailed(p, err)
}

// retentionFailed logs an error of retention, unless it is nil or the partition has another leader.
func (n *Node) retentionFailed(p *partition, err error) {
	if err != nil && n.ctx.Err() == nil && !errors.Is(err, raft.ErrClosed) && !errors.Is(err, raft.ErrNotLeader) {
		n.log.Warn("retention failed", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(err))
	}
}

// purgeDeleted purges the streams whose grace time is over.
func (n *Node) purgeDeleted(over func(*cluster.Stream) bool) {
	if !n.mayDelete() || !n.catalog.Leads() { // one node decides for all
		return
	}
	for id, st := range n.catalog.State().Streams {
		if st.Deleted == 0 || !over(st) {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
		_, err := n.catalog.PurgeStream(ctx, id, cluster.WithETag(st.ETag())) // fails if the stream was undeleted meanwhile
		cancel()
		if err != nil && n.ctx.Err() == nil {
			n.log.Warn("a deleted stream could not be purged", zap.String("stream", st.Name), zap.Error(err))
		}
	}
}

// streamChanged is called by the catalog's state machine. It must not block. When the node starts, the state machine also calls it for
// changes that it applies again; then there is nothing to do yet. A node that is closing stops everything anyway, and ignores the call.
// What it has not purged, it purges after the next start.
func (n *Node) streamChanged(st *cluster.Stream, gone bool) {
	select {
	case <-n.catalogOpen:
	default:
		return
	}
	all := n.partitions.all()
	if st.Deleted == 0 {
		n.requests.Go(func() {
			if len(all) > 0 {
				n.streamUpdated(st)
			}
			if n.clustered && !n.serves(st) { // another node may have made it
				n.startHere(st)
			}
			if !n.readsAll(st) {
				n.hooks.listener.incomplete(st)
			}
			n.hooks.listener.changed(st)
		})
		return
	}
	for i := range st.Partitions {
		if p := all[partKey{st.ID, uint32(i)}]; p != nil {
			p.gone.Store(true) // at once, so that no batch is taken after the answer to STREAM_DELETE
		}
	}
	n.requests.Go(func() { n.stopStream(st, gone) })
}

// errReplaced ends a node that still runs although another one has taken its place.
var errReplaced = &clusterError{explain.ClusterRefused, errors.New("another node has taken the place of this one: this data directory can never be used again")}

// nodesChanged is called by the catalog's state machine after nodes have joined, moved, been replaced or left, and after replicas were told to
// move. It must not block.
func (n *Node) nodesChanged() {
	select {
	case <-n.catalogOpen:
		n.requests.Go(n.peers.follow)
		state := n.catalog.State()
		switch me := state.Nodes[n.identity.Node]; {
		case me != nil && me.Incarnation > n.identity.Incarnation:
			n.requests.Go(func() { n.fatal(errReplaced) })
		case me == nil && n.identity.Node <= state.LastNode:
			n.requests.Go(func() { n.fatal(errRemoved) })
		}
	default: // settle will look at the nodes
	}
	n.wakeMembers()
	signal(n.planChanged)
}
