package broker

import (
	"slices"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// groupReplicas is the state of a partition's replicas, by node. Nodes that do not answer are missing.
type groupReplicas map[uint64]replicaState

// replicasOf returns the replicas in statuses, by group.
func replicasOf(statuses map[uint64]nodeStatus) map[uint64]groupReplicas {
	by := make(map[uint64]groupReplicas)
	for node, s := range statuses {
		for _, r := range s.Replicas {
			if by[r.Group] == nil {
				by[r.Group] = make(groupReplicas)
			}
			by[r.Group][node] = r
		}
	}
	return by
}

// leader returns the leader of the newest term that a replica knows; "" if none knows one.
func (g groupReplicas) leader() (leader raft.ServerID) {
	term := uint64(0)
	for _, r := range g {
		if r.Leader != "" && r.Term >= term {
			leader, term = r.Leader, r.Term
		}
	}
	return leader
}

// high returns the highest high watermark.
func (g groupReplicas) high() (high uint64) {
	for _, r := range g {
		high = max(high, r.High)
	}
	return high
}

// copied reports whether a node has a complete replica of p.
func (g groupReplicas) copied(p *cluster.Partition, node uint64) bool {
	return g[node].Votes || slices.Contains(p.Nodes, node) && !slices.Contains(p.Joining, node)
}

// progress returns the size of a new replica in bytes, and how many of them the node has.
func (g groupReplicas) progress(node uint64) (size, copied uint64) {
	var first, end uint64 // of the largest replica
	for _, r := range g {
		if r.Votes && r.Bytes >= size {
			size, first, end = r.Bytes, r.Start, r.End
		}
	}
	if r := g[node]; r.End > first && end > first { // by records, because the files of two replicas differ in size
		copied = uint64(float64(size) * min(1, float64(r.End-first)/float64(end-first)))
	}
	return size, copied
}
