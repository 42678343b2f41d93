package client

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// leaderPause is the shortest time between two questions of one subscription about its leaders.
const leaderPause = time.Second

// places returns the partitions of the subscription. Their replicas are the nodes from which it may read them. With AtLeader that is only the
// leader, unless the client knows none or avoids it.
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

// fromLeader reports whether runs come from the leader of their partition, as far as the client knows. A former leader keeps delivering, and
// the epoch of its records shows the election. So an idle subscription needs no timer.
func (b *readSession) fromLeader(key partitionKey, runs []byte) bool {
	st := b.s.c.topology.byID(key.stream)
	if st == nil {
		return false
	}
	_, at := st.placeOf(key.partition)
	run, _, _ := wire.NextRun(runs) // the cursor reports a run that does not decode
	return at.leader == b.cn.welcome.Node && run.Epoch <= at.epoch
}

// followLeadersLocked asks a node who leads, and subscribes again if the subscription reads a partition elsewhere.
func (s *Subscription) followLeadersLocked(node uint64) {
	if s.opening || s.findingMissing || time.Since(s.askedLeaders) < leaderPause {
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
