package catalog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/raft"
)

// DefaultReplicas is the number of replicas of a stream that asks for none, if the cluster has that many nodes.
const DefaultReplicas = 3

// Partition says where the replicas of one partition are, and where they shall be.
type Partition struct {
	Group uint64 `json:"group"` // the Raft group, which also names the directory; never reused

	// Nodes are the nodes that hold a replica. The first is the preferred leader. While replicas move, Nodes has the
	// old ones, and after them the new ones.
	Nodes []uint64 `json:"nodes"`

	// Servers are the first voters of the Raft group, as entry 1 of its log names them, in the order that Nodes had
	// then.
	Servers []raft.ServerID `json:"servers,omitempty"`

	// Target has the nodes that shall hold the replicas, the preferred leader first; nil if nothing moves.
	Target []uint64 `json:"target,omitempty"`
	// Since is the map version in which Target was set. It distinguishes two moves to the same nodes.
	Since uint64 `json:"since,omitempty"`
	// Joining has those of Nodes whose replicas are new. Until Target is reached, they may lack records.
	Joining []uint64 `json:"joining,omitempty"`
	// Leaving has the nodes that have left the Raft group and must remove their data.
	Leaving []uint64 `json:"leaving,omitempty"`
	// Moved says that the members have changed since entry 1. A replica without a log must then join the group, and not
	// begin it.
	Moved bool `json:"moved,omitempty"`

	ByAutopilot bool  `json:"by_autopilot,omitempty"` // the autopilot has set Target
	Piloted     int64 `json:"piloted,omitempty"`      // when it last did, Unix ms; 0 if that move was cancelled

	Generation uint16    `json:"generation,omitempty"` // counts recoveries; generations refuse each other
	Recovery   *Recovery `json:"recovery,omitempty"`   // nil unless one is under way
	Losses     []Loss    `json:"losses,omitempty"`     // ordered by offset
}

// nodesBeforeMove returns the nodes that had the replicas before the present move.
func (p *Partition) nodesBeforeMove() []uint64 {
	if len(p.Joining) == 0 {
		return p.Nodes
	}
	return without(p.Nodes, p.Joining...)
}

// Wanted returns the nodes that shall hold the replicas, the preferred leader first. The caller must not change the
// slice.
func (p *Partition) Wanted() []uint64 {
	if p.Target != nil {
		return p.Target
	}
	return p.Nodes
}

// nodeLoad is how many replicas a node shall hold, and how many partitions it should lead.
type nodeLoad struct{ replicas, leaders int }

// addLoad adds a partition on these nodes to loads. The first node leads it. With sign -1, addLoad subtracts the
// partition.
func addLoad(loads map[uint64]nodeLoad, nodes []uint64, sign int) {
	for i, node := range nodes {
		load := loads[node]
		load.replicas += sign
		if i == 0 {
			load.leaders += sign
		}
		loads[node] = load
		if load == (nodeLoad{}) {
			delete(loads, node)
		}
	}
}

// addStream adds all partitions of a stream to loads. With sign -1, it subtracts them.
func addStream(loads map[uint64]nodeLoad, st *Stream, sign int) {
	for i := range st.Partitions {
		addLoad(loads, st.Partitions[i].Wanted(), sign)
	}
}

// place adds new partitions to a stream. Each goes to the nodes that hold the fewest replicas. Of these, the node that
// leads the fewest partitions becomes the preferred leader. Among equal nodes the lowest id wins, so that every node
// computes the same placement.
//
// Drained nodes come last. They get replicas only if the other nodes are too few: a cluster of three nodes can create
// streams with three replicas while one node is drained. Nodes that are down come after those. Among the others,
// different zones count more than the load.
func (s *State) place(st *Stream, count uint32, cmd *command) error {
	nodes := s.staying()
	if len(s.members()) == 0 { // a cluster of one node, which has not announced itself yet
		nodes = []*Node{{ID: cmd.Node, Incarnation: 1}}
	}
	if st.Replicas == 0 {
		st.Replicas = uint8(min(DefaultReplicas, max(len(nodes)+s.awaited(), 1)))
	}
	if err := enoughNodes(st, len(nodes), ErrUnsupported); err != nil {
		return err
	}
	st.Partitions = slices.Clip(st.Partitions) // the previous version of the stream shares the array
	loads := maps.Clone(s.loads)
	for i := range uint64(count) {
		// Rank all nodes for this partition. loads includes the partitions that this loop has already placed.
		slices.SortFunc(nodes, func(a, b *Node) int {
			x, y := loads[a.ID], loads[b.ID]
			return cmp.Or(
				cmp.Compare(cmd.down(a), cmd.down(b)),
				compareDrained(a, b),
				cmp.Compare(x.replicas, y.replicas),
				cmp.Compare(x.leaders, y.leaders),
				cmp.Compare(a.ID, b.ID),
			)
		})
		ids := make([]uint64, len(nodes))
		for i, n := range nodes {
			ids[i] = n.ID
		}
		// Take the best nodes, in different zones if possible. A better zone never justifies a node that is down or
		// drained.
		ids = cmd.Zones.spread(ids, int(st.Replicas), func(a, b uint64) bool {
			return cmd.down(s.Nodes[a]) == cmd.down(s.Nodes[b]) && s.Nodes[a].Drained == s.Nodes[b].Drained
		})
		chosen := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return !slices.Contains(ids, n.ID) })
		// Put the preferred leader first.
		slices.SortFunc(chosen, func(a, b *Node) int {
			return cmp.Or(
				compareDrained(a, b),
				cmp.Compare(loads[a.ID].leaders, loads[b.ID].leaders),
				cmp.Compare(a.ID, b.ID),
			)
		})
		p := Partition{Group: s.NextGroup + i}
		for _, n := range chosen {
			p.Nodes = append(p.Nodes, n.ID)
			p.Servers = append(p.Servers, n.Server())
		}
		st.Partitions = append(st.Partitions, p)
		addLoad(loads, p.Nodes, 1)
	}
	return nil
}

// down returns 1 if the command says that the node is down, and otherwise 0.
func (c *command) down(n *Node) int {
	if slices.Contains(c.Down, n.ID) {
		return 1
	}
	return 0
}

// addPlacementHints tells a command to spread its new partitions over the zones, and to avoid the nodes in down and
// full. full lists the fullest first. Its nodes are avoided only while enough other nodes are left, because a full node
// is better than one that is down.
func (s *State) addPlacementHints(cmd *command, down, full []uint64) {
	cmd.Zones = s.zones()
	if len(full) > 0 {
		// A dry run gives the stream's number of replicas. spare is how many usable nodes the cluster has beyond that
		// number, and so how many full nodes the placement can avoid.
		if _, r := step(s, cmd); r.err == nil {
			spare := -int(r.stream.Replicas)
			for _, n := range s.Nodes {
				if n.acceptsReplicas() && !slices.Contains(down, n.ID) {
					spare++
				}
			}
			full = slices.DeleteFunc(without(full, down...), func(id uint64) bool {
				return !s.Nodes[id].acceptsReplicas()
			})
			down = slices.Concat(down, full[:min(max(spare, 0), len(full))])
		}
	}
	cmd.Down = down
}

// Joined returns how many nodes have started as members of the cluster so far, including those that have left it.
func (s *State) Joined() int {
	joined := int(s.LastNode)
	for _, n := range s.Nodes {
		if !n.announced() && n.Incarnation == 1 {
			joined--
		}
	}
	return joined
}

// compareDrained sorts drained nodes after the others.
func compareDrained(a, b *Node) int {
	switch {
	case a.Drained == b.Drained:
		return 0
	case b.Drained:
		return -1
	}
	return 1
}

// enoughNodes returns an error if the stream asks for more replicas than there are nodes.
func enoughNodes(st *Stream, nodes int, reason error) error {
	if int(st.Replicas) <= nodes {
		return nil
	}
	return &StreamError{
		Stream: st.Name,
		Limit:  uint64(nodes),
		Detail: fmt.Sprintf("%d replicas need as many nodes, and the cluster has %s: ask for fewer, or add nodes",
			st.Replicas, countNodes(nodes)),
		reason: reason,
	}
}

func countNodes(n int) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", n)
}

// fillServers sets the Servers of partitions that have none. Formats below 4 do not store them, because their clusters
// had one node.
func (s *Stream) fillServers() {
	for i := range s.Partitions {
		p := &s.Partitions[i]
		if len(p.Servers) == 0 {
			for _, node := range p.Nodes {
				p.Servers = append(p.Servers, (&Node{ID: node, Incarnation: 1}).Server())
			}
		}
	}
}
