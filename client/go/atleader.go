package client

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// leaderCheckInterval is the shortest time between two requests of one subscription for the current leaders.
const leaderCheckInterval = time.Second

// places returns the partitions of the subscription, each with the nodes from which the subscription may read it. These
// are all replicas. With the option AtLeader it is only the leader, unless the client knows none or avoids that node.
func (s *Subscription) places() map[partitionKey]place {
	places := s.c.topology.matchingPlaces(s.filter)
	if s.atLeader {
		for key, at := range places {
			if at.leader != 0 && s.c.avoidedSince(at.leader).IsZero() {
				at.replicas = []uint64{at.leader}
				places[key] = at
			}
		}
	}
	return places
}

// fromLeader reports whether the records in runs come from their partition's leader, as far as the client knows.
//
// A former leader keeps delivering as a follower, and the higher epoch of new records reveals the election. So the
// subscription needs no timer to notice a new leader.
func (rs *readSession) fromLeader(key partitionKey, runs []byte) bool {
	st := rs.s.c.topology.byID(key.stream)
	if st == nil {
		return false
	}
	_, at := st.placeOf(key.partition)
	run, _, _ := wire.NextRun(runs) // the cursor reports a run that does not decode
	return at.leader == rs.cn.welcome.Node && run.Epoch <= at.epoch
}

// followLeadersLocked asks a node for the current leaders, in the background. If the subscription reads any partition
// from a node that does not lead it, it subscribes again.
func (s *Subscription) followLeadersLocked(node uint64) {
	if s.opening || s.findingMissing || time.Since(s.askedLeaders) < leaderCheckInterval {
		return // a later record calls this again
	}
	s.askedLeaders = time.Now()
	s.c.spawn(func() {
		if _, err := s.c.metadataOf(s.c.ctx, node, wire.Metadata{Select: wire.SelectFilter, Name: s.filter}); err != nil {
			return
		}
		places := s.places()
		s.mu.Lock()
		defer s.mu.Unlock()
		for key, at := range places {
			b := s.ownSessionLocked(key)
			if b == nil {
				b = s.main
			}
			if b != nil && !slices.Contains(at.replicas, b.cn.welcome.Node) {
				s.reopenLocked(0)
				return
			}
		}
	})
}
