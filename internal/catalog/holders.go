package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// holders is raft.GroupConfig.Holders. It leaves out lost disks, and learners that have never started: those may be
// waiting for this node. If the log names no other member, corruption may hide them.
func (c *Catalog) holders(_ context.Context, members []raft.Member) (servers []raft.ServerID, _ error) {
	state := c.State()
	nodes := state.members()
	for _, m := range members {
		if m.Voter || slices.ContainsFunc(nodes, func(n *Node) bool { return n.announced() && n.Server() == m.Server }) {
			servers = append(servers, m.Server)
		}
	}
	for _, n := range nodes {
		if len(members) <= 1 && !slices.Contains(servers, n.Server()) {
			servers = append(servers, n.Server())
		}
	}
	return slices.DeleteFunc(servers, func(server raft.ServerID) bool {
		node, incarnation := splitServer(server)
		until, presumed := c.presumedLost.Load(node)
		replaced := slices.ContainsFunc(members, func(m raft.Member) bool { // the state may not have got that far
			n, i := splitServer(m.Server)
			return n == node && i > incarnation
		})
		return replaced || state.DiskGone(server) || presumed && time.Now().Before(until.(time.Time))
	}), nil
}

// PresumeLost keeps this replica from waiting for the disk of a node, for a while. An operator is replacing that node.
func (c *Catalog) PresumeLost(node uint64, d time.Duration) {
	c.presumedLost.Store(node, time.Now().Add(d))
}

// DiskGone reports whether a server was replaced or removed, so that its data never return.
func (s *State) DiskGone(server raft.ServerID) bool {
	node, incarnation := splitServer(server)
	n := s.Nodes[node]
	return n == nil && node != 0 && node <= s.LastNode || n != nil && incarnation < n.Incarnation
}

// splitServer is the reverse of Node.Server. It returns zeros for another name.
func splitServer(server raft.ServerID) (node, incarnation uint64) {
	_, _ = fmt.Sscanf(string(server), "%d.%d", &node, &incarnation)
	return node, incarnation
}
