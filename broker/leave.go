package broker

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// leaves reports whether the partition has moved to other nodes, and this one must still remove its data.
func (n *Node) leaves(at *cluster.Partition) bool {
	return slices.Contains(at.Leaving, n.identity.Node)
}

// removeLeaving removes this node's replicas of partitions that have moved to other nodes.
func (n *Node) removeLeaving(state *cluster.State) {
	for id, st := range state.Streams {
		for i := range st.Partitions {
			if n.leaves(&st.Partitions[i]) && !n.partitions.busy(id) {
				n.requests.Go(func() { n.leave(id) })
				break
			}
		}
	}
}

// leave removes this node's replicas of partitions of a stream that have moved to other nodes.
//
// Only the catalog's word that a replica has left makes a node delete data, and the node first makes sure that it knows the catalog as it is now.
func (n *Node) leave(stream uint64) {
	unlock, err := n.partitions.work(n.ctx, stream)
	if err != nil {
		return
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	if n.catalog.Confirm(ctx) != nil {
		return // keepMembers will try again
	}
	st := n.catalog.State().Streams[stream]
	if st == nil {
		return // it was purged, and stopStream removes the data
	}
	var left []int
	for i := range st.Partitions {
		if at := &st.Partitions[i]; n.leaves(at) && !n.holds(at) {
			left = append(left, i)
		}
	}
	n.closeMoved(st, left)
	for _, i := range left {
		group := st.Partitions[i].Group
		log := n.log.With(zap.String("stream", st.Name), zap.Int("partition", i), zap.Uint64("group", group))
		err := n.removeLog(partitionDir(group), group)
		if err == nil {
			err = n.pool.Erase() // after a purge, nobody would look for the records here
		}
		if err != nil {
			log.Error("the data of a replica that has moved could not be removed; the node will try again", zap.Error(err))
			continue
		}
		if err := n.catalog.ReplicaRemoved(ctx, group); err != nil {
			if n.ctx.Err() == nil {
				log.Warn("the data of a replica that has moved was removed, but the catalog could not note that; the node will try again", zap.Error(err))
			}
			continue
		}
		log.Info("this node has removed its replica, which has moved to other nodes")
	}
}

// closeMoved closes replicas that have moved, and sends their clients on.
func (n *Node) closeMoved(st *cluster.Stream, numbers []int) {
	var stopped []*partition
	n.partitions.change(func(next map[partKey]*partition) {
		for _, i := range numbers {
			key := partKey{st.ID, uint32(i)}
			if p := next[key]; p != nil {
				delete(next, key)
				p.moved.Store(true) // before gone: clients are told where the partition is
				p.gone.Store(true)
				stopped = append(stopped, p)
			}
		}
	})
	if len(stopped) == 0 {
		return
	}
	n.hooks.listener.stopped(stopped)
	n.hooks.onChange()
	n.parallel(len(stopped), func(i int) {
		p := stopped[i]
		n.metrics.Release(p.count)
		if err := n.closePartition(p); err != nil {
			n.log.Error("a replica that has moved did not close properly", zap.String("stream", st.Name), zap.Uint32("partition", p.number), zap.Error(err))
		}
	})
}

// goneError is the error for a client that uses a partition which this node serves no more.
func (n *Node) goneError(p *partition) error {
	if p.moved.Load() {
		if at := p.placeIn(n.catalog.State()); at != nil {
			return &raft.NotLeaderError{Group: p.group, Leader: n.replicaElsewhere(at)}
		}
	}
	return cluster.UnknownStream(p.stream().Name, "was deleted")
}

// sendOn ends the conversations of a session that read partitions which have moved to other nodes. The client subscribes again, where it
// stands, and first learns where they are now.
func (s *session) sendOn(gone map[*partition]bool) {
	told := make(map[uint64]bool)
	for sub := range s.subscriptions {
		var moved *partition
		for _, c := range sub.cursors {
			if gone[c.part] && c.part.moved.Load() {
				moved = c.part
				break
			}
		}
		if moved == nil {
			continue
		}
		state := s.node.catalog.State()
		if st := state.Streams[moved.stream().ID]; st != nil && s.knowsReplicas() && !told[st.ID] {
			told[st.ID] = true
			s.topology(0, state, []*cluster.Stream{st})
		}
		s.finish(sub.corr)
		s.refuseRequest(sub.corr, s.node.goneError(moved))
	}
}
