package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// pausedMembers reports whether an open move waits for an upgrade, and returns the members of its group until then: the
// same nodes as now, with replacements for lost disks.
//
// A move whose new replicas are all members already continues, because they are at risk until they have caught up.
func pausedMembers(state *catalog.State, at *catalog.Partition, now []raft.Member) (voters, learners []raft.ServerID, paused bool) {
	if state.MoveWaits(catalog.Move{Group: at.Group, Target: at.Target}) == nil {
		return nil, nil, false
	}
	for _, id := range at.Nodes {
		i := slices.IndexFunc(now, func(m raft.Member) bool { return strings.HasPrefix(string(m.Server), fmt.Sprint(id, ".")) })
		n, joins := state.Nodes[id], slices.Contains(at.Joining, id)
		switch {
		case i < 0 || n == nil:
			paused = paused || joins && slices.Contains(at.Target, id)
		case joins && !now[i].Voter:
			learners = append(learners, n.Server())
		default:
			voters = append(voters, n.Server())
		}
	}
	return voters, learners, paused
}

// waitingMove describes a move that cannot begin because of an old node. It returns false for any other.
func waitingMove(state *catalog.State, st *catalog.Stream, number int, target []uint64) (api.Move, bool) {
	p := &st.Partitions[number]
	err := state.MoveWaits(catalog.Move{Group: p.Group, Target: target})
	if err != nil {
		return api.Move{Stream: st, Partition: number, From: onlyIn(p.Nodes, target), To: onlyIn(target, p.Nodes), WaitsFor: err.Error()}, true
	}
	return api.Move{}, false
}

// onlyIn returns the nodes of a that b lacks.
func onlyIn(a, b []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(a), func(id uint64) bool { return slices.Contains(b, id) })
}
