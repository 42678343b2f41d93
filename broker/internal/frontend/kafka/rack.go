package kafka

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose/health"
)

// A client whose client.rack is the zone of a node reads from a replica there (KIP-392). The leader names that replica
// in place of records. A follower that cannot serve the client names the leader in the same way: after an error,
// franz-go would stay with the follower for half an hour.
//
// This is off unless KafkaRackReads is set, because no node can redirect the readers of a crashed follower. librdkafka
// leaves it only after 5 minutes, or if Metadata names another leader (rd_kafka_toppar_leader_update). A new leader
// epoch, a missing broker and offline replicas do not count there.

const (
	// redirectPause is the least time between two redirects of a partition on one connection, unless they go to the
	// leader. A client that comes back sooner has found the other replica of no use, and must not go back and forth.
	redirectPause = 10 * time.Second
	// maxLag is how many committed entries a follower may lack when it gets a reader. That many entries may simply be
	// in flight.
	maxLag = 64
)

// AwaitRackReaders gives clients with a rack the time to be sent away from a node that stops. franz-go does not leave a
// follower that it cannot reach.
func (srv *Server) AwaitRackReaders(ctx context.Context) {
	if lastFetch := srv.lastRackFetch.Load(); lastFetch != nil && time.Since(*lastFetch) < maxWait {
		ctx, cancel := context.WithTimeout(ctx, 2*recheckInterval)
		defer cancel()
		<-ctx.Done()
	}
}

// readZoneOf returns the rack of a client if it may read there and a node has that zone, and otherwise "".
func (srv *Server) readZoneOf(rack string) string {
	if !srv.Config().KafkaRackReads {
		return ""
	}
	for _, n := range srv.Catalog.State().Nodes {
		if n.Zone == rack {
			return rack
		}
	}
	return ""
}

// preferredFor returns the node at which the client should read a partition that this node has; 0 for this one.
func (f *fetchRequest) preferredFor(p *replica.Partition) uint64 {
	if f.zone == "" {
		return 0
	}
	state := f.server.Catalog.State()
	inZone := func(node uint64) bool { return state.Nodes[node] != nil && state.Nodes[node].Zone == f.zone }
	placement := p.PlaceIn(state)
	servesHere := func() bool { return inZone(f.server.Identity.Node) && !p.Stale() && !f.server.Draining.Load() }
	switch {
	case placement == nil || servesHere():
		return 0
	case !p.Leads():
		// Only the leader knows which followers keep up, so a follower sends the client there.
		return f.server.leaderElsewhere(p)
	}
	for _, node := range placement.Nodes {
		if inZone(node) && f.server.keepsUp(state, p, placement, node) {
			return f.redirect(placement, node)
		}
	}
	return 0
}

// keepsUp reports whether a follower of a partition that this node leads can take a reader.
func (srv *Server) keepsUp(state *catalog.State, p *replica.Partition, placement *catalog.Partition, node uint64) bool {
	server := state.Nodes[node].Server()
	stays := !slices.Contains(placement.Joining, node) &&
		(placement.Target == nil || slices.Contains(placement.Target, node))
	return stays && srv.peers.Monitor.Fitness(state, node) == health.Fit &&
		slices.Contains(srv.peers.WorkingServers(), server) && p.LagOf(server) <= maxLag
}

// leaderElsewhere returns the node that leads a partition, or 0 unless this node reaches it. p may be nil.
func (srv *Server) leaderElsewhere(p *replica.Partition) uint64 {
	if p == nil || p.Gone.Load() {
		return 0
	}
	if leader := p.Leader(); slices.Contains(srv.peers.WorkingServers(), leader) {
		return srv.replicas.NodeOf(leader)
	}
	return 0
}

// fallbackFor returns another node for a source that has failed with a code; 0 if the client gets that code.
func (f *fetchRequest) fallbackFor(s *source, code int16) uint64 {
	ofThisReplica := code == kerr.NotLeaderForPartition.Code || code == kerr.KafkaStorageError.Code ||
		code == kerr.RequestTimedOut.Code
	if f.zone == "" || !ofThisReplica {
		return 0
	}
	if s.part != nil && s.part.Leads() && !s.part.CutOff() {
		// This node is a working leader, so no other replica would do better.
		return 0
	}
	if leader := f.server.leaderElsewhere(s.part); leader != 0 {
		return leader
	}
	st := f.server.Catalog.State().Stream(s.topic)
	if st == nil || uint32(s.response.Partition) >= uint32(len(st.Partitions)) {
		return 0
	}
	placement := &st.Partitions[s.response.Partition]
	up := f.server.reachable()
	others := missingFrom([]int32{int32(f.server.Identity.Node)}, completeReplicas(placement))
	if i := slices.IndexFunc(others, func(id int32) bool { return up[uint64(id)] }); i >= 0 {
		// That replica is reachable, and can tell the client the leader.
		return f.redirect(placement, uint64(others[i]))
	}
	if len(others) == 0 {
		return 0
	}
	// This node reaches no other replica, but the client may.
	return f.redirect(placement, uint64(others[rand.N(len(others))]))
}

// redirect returns node, or 0 if the connection was redirected from the partition within redirectPause.
func (c *conn) redirect(placement *catalog.Partition, node uint64) uint64 {
	if time.Since(c.redirected[placement.Group]) < redirectPause {
		return 0
	}
	if c.redirected == nil {
		c.redirected = make(map[uint64]time.Time)
	}
	c.redirected[placement.Group] = time.Now()
	return node
}
