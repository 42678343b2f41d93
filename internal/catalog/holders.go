package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// holders returns the servers whose disks may have entries of the catalog's log (raft.GroupConfig.Holders). A replica
// that repairs its log must hear from all of them. members is the newest configuration in any log.
//
// It leaves out lost disks, and learners that have never started, because these may be waiting for this node. If
// members names no other server, corruption may hide the others, so it adds all nodes of the catalog.
func (c *Catalog) holders(_ context.Context, members []raft.Member) (servers []raft.ServerID, _ error) {
	state := c.State()
	nodes := state.members()
	for _, m := range members {
		hasStarted := func(n *Node) bool { return n.announced() && n.Server() == m.Server }
		if m.Voter || slices.ContainsFunc(nodes, hasStarted) {
			servers = append(servers, m.Server)
		}
	}
	// A configuration with at most one member may be incomplete, so add the nodes of the catalog.
	for _, n := range nodes {
		if len(members) <= 1 && !slices.Contains(servers, n.Server()) {
			servers = append(servers, n.Server())
		}
	}
	// Leave out the lost disks. They never answer, so the repair would wait forever.
	return slices.DeleteFunc(servers, func(server raft.ServerID) bool {
		node, incarnation := splitServer(server)
		until, presumed := c.presumedLost.Load(node)
		// The log may know of a replacement that the state does not have yet.
		replaced := slices.ContainsFunc(members, func(m raft.Member) bool {
			n, i := splitServer(m.Server)
			return n == node && i > incarnation
		})
		if replaced || state.DiskGone(server) {
			return true
		}
		return presumed && time.Now().Before(until.(time.Time))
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
	if n == nil {
		return node != 0 && node <= s.LastNode // the node has left the cluster
	}
	return incarnation < n.Incarnation
}

// splitServer is the reverse of Node.Server. It returns zeros for another name.
func splitServer(server raft.ServerID) (node, incarnation uint64) {
	_, _ = fmt.Sscanf(string(server), "%d.%d", &node, &incarnation)
	return node, incarnation
}
