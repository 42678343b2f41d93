package broker

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// holds reports whether this node has a replica of the partition.
func (n *Node) holds(p *cluster.Partition) bool { return slices.Contains(p.Nodes, n.identity.Node) }

// holdsAny reports whether this node has a replica of any partition of the stream.
func (n *Node) holdsAny(st *cluster.Stream) bool {
	return slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return n.holds(&p) })
}

// hasData reports whether this node may have data of any partition of the stream, also of replicas that have moved to other nodes.
func (n *Node) hasData(st *cluster.Stream) bool {
	return n.holdsAny(st) || slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return n.leaves(&p) })
}

// replicaElsewhere returns a server that has a replica of a partition, if clients cannot read it here. It is the preferred leader, which knows
// the present one.
func (n *Node) replicaElsewhere(p *cluster.Partition) raft.ServerID {
	state := n.catalog.State()
	for _, id := range n.readNodes(p, nil) {
		if m := state.Nodes[id]; m != nil && id != n.identity.Node {
			return m.Server()
		}
	}
	return ""
}

// groups returns all Raft groups that run here.
func (n *Node) groups() []*raft.Group {
	all := []*raft.Group{n.catalog.Group()}
	for _, p := range n.partitions.all() {
		all = append(all, p.raft.Group())
	}
	return all
}

// nodeOf returns the number of a node by its name in Raft; 0 if it is not a node of this cluster.
func (n *Node) nodeOf(server raft.ServerID) uint64 {
	if server == n.server {
		return n.identity.Node
	}
	if m := n.memberOf(server); m != nil {
		return m.ID
	}
	return 0
}

// addressOf is the address at which clients reach a server; "" if it is not known.
func (n *Node) addressOf(server raft.ServerID) string {
	switch {
	case server == "":
		return ""
	case server == n.server:
		return n.address
	case !n.clustered:
		return ""
	}
	return n.addressOfPeer(server)
}

// describe is what the node tells clients about a stream. looked is the result of lookAt, or nil.
func (n *Node) describe(st *cluster.Stream, looked map[uint64]replicaState) wire.StreamInfo {
	info := wire.StreamInfo{ID: st.ID, Name: st.Name, MapVersion: st.MapVersion, Created: uint64(st.Created),
		Replicas: st.Replicas, Retention: st.Retention, Subjects: st.Subjects}
	if st.Deleted != 0 {
		info.Bits |= wire.StreamDeleted
	}
	all := n.partitions.all()
	info.Partitions = make([]wire.PartitionInfo, 0, len(st.Partitions))
	for i := range st.Partitions {
		at, p := &st.Partitions[i], all[partKey{st.ID, uint32(i)}]
		pi := wire.PartitionInfo{Replicas: wire.NodeListOf(n.readNodes(at, p)...)}
		s, asked := looked[at.Group]
		if p != nil && !asked && (!p.joining.Load() || p.raft.IsLeader()) {
			s, asked = p.state(), true
		}
		switch {
		case asked:
			pi.Leader, pi.Epoch, pi.Start, pi.HighWatermark, pi.Bytes = n.nodeOf(s.Leader), s.Term, s.Start, s.High, s.Bytes
		case !n.reads(at, p):
			pi.Leader = n.nodeOf(n.replicaElsewhere(at)) // if that node does not lead, it knows the leader
		}
		info.Partitions = append(info.Partitions, pi)
	}
	return info
}

// nodes is what clients are told about the nodes of the cluster.
func (n *Node) nodes(state *cluster.State) []wire.NodeInfo {
	all := []wire.NodeInfo{n.info()}
	for id, m := range state.Nodes {
		if id != n.identity.Node && m.Address != "" {
			all = append(all, wire.NodeInfo{ID: id, Address: n.addressOf(m.Server())})
		}
	}
	return all
}

// lookAt asks other nodes about the partitions of streams that this node does not hold. With confirm, the replicas, also those of this
// node, first apply all that was acknowledged before the call. If the leader of one does not confirm that within confirmTime, the result
// has no leader for it. A partition is left out if no node answers for it.
func (n *Node) lookAt(ctx context.Context, streams []*cluster.Stream, confirm bool) map[uint64]replicaState {
	return n.lookFrom(ctx, streams, 0, confirm)
}

// lookFrom is lookAt for the partitions of each stream from number first on.
func (n *Node) lookFrom(ctx context.Context, streams []*cluster.Stream, first int, confirm bool) map[uint64]replicaState {
	if !n.clustered {
		return nil
	}
	all := n.partitions.all()
	groups := make(map[raft.ServerID][]uint64)
	for _, st := range streams {
		for i := first; i < len(st.Partitions); i++ {
			at := &st.Partitions[i]
			if p := all[partKey{st.ID, uint32(i)}]; p != nil && !p.joining.Load() {
				if confirm {
					groups[n.server] = append(groups[n.server], at.Group)
				}
			} else if !n.reads(at, p) {
				server := n.reachable(at)
				groups[server] = append(groups[server], at.Group)
			}
		}
	}
	found := make(map[uint64]replicaState)
	for r := range askEach(ctx, n.peers, slices.Collect(maps.Keys(groups)), func(ctx context.Context, to raft.ServerID) (states []replicaState, err error) {
		request := replicasRequest{Groups: groups[to], Confirm: confirm}
		if to == n.server { // without JSON: clients ask often
			return n.answerReplicas(ctx, request)
		}
		err = n.peers.ask(ctx, to, askReplicas, request, &states)
		return states, err
	}) {
		for _, s := range r.Reply {
			found[s.Group] = s
		}
	}
	return found
}

// atLeader asks the leader of a partition a question. The leader may be this node.
func (n *Node) atLeader(ctx context.Context, st *cluster.Stream, number uint32, q question, request, reply any) error {
	_, err := n.findLed(st.ID, number)
	to := n.server
	if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok {
		one := *st
		one.Partitions = st.Partitions[:min(int(number)+1, len(st.Partitions))]
		to = elsewhere.Leader
		if p := n.partitions.group(elsewhere.Group); p == nil || to == "" { // another replica knows the leader
			to = n.lookFrom(ctx, []*cluster.Stream{&one}, int(number), true)[elsewhere.Group].Leader
		}
		if to == "" {
			return err
		}
	} else if err != nil {
		return err
	}
	return n.peers.ask(ctx, to, q, request, reply)
}

// findLed returns a partition that this node leads. Errors: those of find; *raft.NotLeaderError.
func (n *Node) findLed(stream uint64, number uint32) (*partition, error) {
	p, err := n.find(stream, number)
	if err != nil {
		return nil, err
	}
	return p, p.checkLeads()
}

// checkLeads returns a *raft.NotLeaderError unless this replica leads.
func (p *partition) checkLeads() error {
	if p.raft.IsLeader() {
		return nil
	}
	leader, _ := p.raft.Leader()
	return &raft.NotLeaderError{Group: p.group, Leader: leader}
}

// reachable returns a server with a replica of a partition that this node does not hold. It prefers one to which this node has a
// connection.
func (n *Node) reachable(p *cluster.Partition) raft.ServerID {
	state := n.catalog.State()
	for _, l := range n.peers.links() {
		for _, id := range n.readNodes(p, nil) {
			if m := state.Nodes[id]; m != nil && m.Server() == l.To && l.Up {
				return l.To
			}
		}
	}
	return n.replicaElsewhere(p)
}

// replicated reports whether other nodes have replicas of the partition too.
func (p *partition) replicated() bool { return !p.raft.Group().OnlyVoter() }

// lags reports whether this replica may lack the position where a reader wants to begin, although the partition has it.
func (p *partition) lags(start wire.Start) bool {
	if p.tiered() && (start.From == wire.FromFirst || start.From == wire.FromOffset && start.Value < uint64(p.raft.LocalStart())) {
		return true // this replica may not know yet which of its older records are in the object store
	}
	switch start.From {
	case wire.FromNext, wire.FromLast, wire.FromTime: // this replica may lack the record of that time
		return true
	case wire.FromOffset:
		return start.Value > uint64(p.raft.HighWatermark())
	}
	return false
}

// followerLag is how many entries the slowest follower lacks of a log that ends at last. Only the leader knows.
func (p *partition) followerLag(last uint64) (lag uint64) {
	if !p.replicated() {
		return 0
	}
	for _, m := range p.raft.Group().Members() {
		if held := uint64(m.Matched); held < last {
			lag = max(lag, last-held)
		}
	}
	return lag
}

// otherMembers returns the other servers in the group of a partition.
func (n *Node) otherMembers(p *partition) (servers []raft.ServerID) {
	for _, m := range p.raft.Group().Members() {
		if m.Server != n.server {
			servers = append(servers, m.Server)
		}
	}
	return servers
}
