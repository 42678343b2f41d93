package replica

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// This file answers on which nodes the replicas of a partition are, and from which of them clients can read.

// Holds reports whether this node has a replica of the partition.
func (rs *Replicas) Holds(p *catalog.Partition) bool {
	return slices.Contains(p.Nodes, rs.Identity.Node)
}

// HoldsAny reports whether this node has a replica of any partition of the stream.
func (rs *Replicas) HoldsAny(st *catalog.Stream) bool {
	return slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return rs.Holds(&p) })
}

// HasData reports whether this node may have data of any partition of the stream, also of replicas that have moved to
// other nodes.
func (rs *Replicas) HasData(st *catalog.Stream) bool {
	return rs.HoldsAny(st) || slices.ContainsFunc(st.Partitions,
		func(p catalog.Partition) bool { return rs.Leaves(&p) })
}

// replicaElsewhere returns another server from which clients can read a partition, or "". It prefers the partition's
// preferred leader, which either leads or knows the leader.
func (rs *Replicas) replicaElsewhere(p *catalog.Partition) raft.ServerID {
	state := rs.Catalog.State()
	for _, id := range rs.readNodes(p, nil) {
		if m := state.Nodes[id]; m != nil && id != rs.Identity.Node {
			return m.Server()
		}
	}
	return ""
}

// Describe returns what the node tells clients about a stream. states is the result of LookAt, or nil.
func (rs *Replicas) Describe(st *catalog.Stream, states map[uint64]State) wire.StreamInfo {
	info := wire.StreamInfo{
		ID:         st.ID,
		Name:       st.Name,
		MapVersion: st.MapVersion,
		Created:    uint64(st.Created),
		Replicas:   st.Replicas,
		Retention:  st.Retention,
		Subjects:   st.Subjects,
	}
	if st.Deleted != 0 {
		info.Bits |= wire.StreamDeleted
	}
	info.Partitions = make([]wire.PartitionInfo, 0, len(st.Partitions))
	for i := range st.Partitions {
		at := &st.Partitions[i]
		p := rs.Partitions.Get(Key{st.ID, uint32(i)})
		pi := wire.PartitionInfo{Replicas: wire.NodeListOf(rs.readNodes(at, p)...)}
		s, known := states[at.Group]
		if p != nil && !known && (!p.Joining.Load() || p.Raft.IsLeader()) {
			s = p.State()
			known = true
		}
		switch {
		case known:
			pi.Leader = rs.NodeOf(s.Leader)
			pi.Epoch = s.Term
			pi.Start = s.Start
			pi.HighWatermark = s.High
			pi.Bytes = s.Bytes
			pi.Skipped = at.SkippedIn(s.Start, s.High)
			pi.LastTime = s.Time
		case !rs.readableHere(at, p):
			pi.Leader = rs.NodeOf(rs.replicaElsewhere(at)) // if that node does not lead, it knows the leader
		}
		info.Partitions = append(info.Partitions, pi)
	}
	return info
}

// LookAt returns the state of the streams' partitions that this node does not hold, by Raft group. It asks other nodes,
// and leaves out a partition for which no node answers.
//
// With confirm, the result also has this node's replicas, and each replica first applies all that was acknowledged
// before the call. If a leader does not confirm that within ConfirmTime, the state of its partition has no leader.
func (rs *Replicas) LookAt(ctx context.Context, streams []*catalog.Stream, confirm bool) map[uint64]State {
	return rs.statesFrom(ctx, streams, 0, confirm)
}

// statesFrom does what LookAt does, for the partitions of each stream from number first on.
func (rs *Replicas) statesFrom(
	ctx context.Context, streams []*catalog.Stream, first int, confirm bool,
) map[uint64]State {
	if !rs.Clustered {
		return nil
	}
	groups := make(map[raft.ServerID][]uint64)
	elsewhere := make(map[Key]*catalog.Partition)
	for _, st := range streams {
		for i := first; i < len(st.Partitions); i++ {
			at := &st.Partitions[i]
			// A replica that serves here is asked only to confirm. One that is merely starting here is not asked at
			// all. Every other partition is looked up on another node.
			if p := rs.Partitions.Get(Key{st.ID, uint32(i)}); p != nil && !p.Joining.Load() {
				if confirm {
					groups[rs.Self] = append(groups[rs.Self], at.Group)
				}
			} else if !rs.readableHere(at, p) {
				elsewhere[Key{st.ID, uint32(i)}] = at
			}
		}
	}
	poll, cancel := context.WithTimeout(ctx, peer.StatusTime/4) // a silent replica must leave time to ask the others
	defer cancel()
	leaders := rs.Leaders(poll, slices.Collect(maps.Keys(elsewhere))...)
	linked := rs.peers.WorkingServers()
	for key, at := range elsewhere {
		server := leaders[key] // any other replica may have a hung or full disk
		if !slices.Contains(linked, server) {
			server = rs.reachable(at)
		}
		groups[server] = append(groups[server], at.Group)
	}
	found := make(map[uint64]State)
	for r := range rs.askReplicas(ctx, groups, confirm) {
		for _, s := range r.Reply {
			found[s.Group] = s
		}
	}
	return found
}

// askReplicas asks each server for the state of its replicas of some groups.
func (rs *Replicas) askReplicas(
	ctx context.Context, groups map[raft.ServerID][]uint64, confirm bool,
) iter.Seq[peer.Response[[]State]] {
	return peer.AskEach(ctx, rs.peers, slices.Collect(maps.Keys(groups)),
		func(ctx context.Context, to raft.ServerID) (states []State, err error) {
			request := replicasRequest{Groups: groups[to], Confirm: confirm}
			if to == rs.Self { // without JSON: clients ask often
				return rs.answerReplicas(ctx, request)
			}
			err = rs.peers.Ask(ctx, to, peer.AskReplicas, request, &states)
			return states, err
		})
}

// reachable returns a server with a replica of a partition that this node does not hold. It prefers one that works.
func (rs *Replicas) reachable(p *catalog.Partition) raft.ServerID {
	state := rs.Catalog.State()
	for _, server := range rs.peers.WorkingServers() {
		for _, id := range rs.readNodes(p, nil) {
			if m := state.Nodes[id]; m != nil && m.Server() == server {
				return server
			}
		}
	}
	return rs.replicaElsewhere(p)
}

// otherMembers returns the other servers in the group of a partition.
func (rs *Replicas) otherMembers(p *Partition) (servers []raft.ServerID) {
	for _, m := range p.Raft.Group().Members() {
		if m.Server != rs.Self {
			servers = append(servers, m.Server)
		}
	}
	return servers
}

// Leaves reports whether the partition has moved to other nodes, and this one must still remove its data.
func (rs *Replicas) Leaves(at *catalog.Partition) bool {
	return slices.Contains(at.Leaving, rs.Identity.Node)
}

// readableHere reports whether clients read the partition on this node. p is this node's replica, or nil if it is not
// open.
func (rs *Replicas) readableHere(at *catalog.Partition, p *Partition) bool {
	if p == nil && rs.failedToStart(at) {
		return false
	}
	return rs.Holds(at) && !slices.Contains(at.Joining, rs.Identity.Node) && (p == nil || !p.Joining.Load())
}

// ReadsAll reports whether clients can read every partition of the stream here.
func (rs *Replicas) ReadsAll(st *catalog.Stream) bool {
	for i := range st.Partitions {
		if !rs.readableHere(&st.Partitions[i], rs.Partitions.Get(Key{st.ID, uint32(i)})) {
			return false
		}
	}
	return true
}

// readNodes returns the nodes from which clients can read a partition. p is this node's replica, or nil.
func (rs *Replicas) readNodes(at *catalog.Partition, p *Partition) []uint64 {
	if len(at.Joining) == 0 && (p == nil || !p.Joining.Load()) {
		return at.Nodes
	}
	return slices.DeleteFunc(slices.Clone(at.Nodes), func(id uint64) bool {
		if slices.Contains(at.Joining, id) {
			return true
		}
		return id == rs.Identity.Node && !rs.readableHere(at, p)
	})
}
