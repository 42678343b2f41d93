package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/raft"
)

// If only the link between two nodes is broken, each has a majority, and Raft changes nothing. But neither gets the records of the groups
// that the other leads. A third node that reaches both is a bridge, and the two let it lead.

const (
	// heardWithin is how recently a node must have heard of another one to say that it reaches it. Nodes send pings more often.
	heardWithin = time.Second
	// linkTime is how much later than other nodes this one may connect to a node that is new or back.
	linkTime = 3 * time.Second
)

// bridges holds, for each server that this node does not reach, the servers that do.
type bridges map[raft.ServerID][]raft.ServerID

// keepBridged gives this node's leaderships to bridges, until the node stops.
func (n *Node) keepBridged() {
	var due map[raft.ServerID]time.Time // by lost server: from when on a bridge to it counts
	for range n.every(watchEvery) {
		links, found, still := n.peers.links(), make(bridges), make(map[raft.ServerID]time.Time)
		reaching := sync.OnceValue(n.askLinks)
		for _, l := range links {
			if l.Up {
				continue
			}
			switch from, known := due[l.To]; {
			case len(reaching()[l.To]) == 0, !known && (l.Refused || l.Heard.IsZero()):
				still[l.To] = time.Now().Add(linkTime)
			case known && time.Now().After(from):
				still[l.To], found[l.To] = from, reaching()[l.To]
			default: // a link that has just broken may be back at the next look
				still[l.To] = from
			}
		}
		due = still
		n.bridges.Store(&found)
		if len(found) > 0 {
			n.handToBridges()
		}
	}
}

// reached returns the servers that this node has heard of just now.
func (p *peers) reached() (servers []raft.ServerID) {
	for _, l := range p.mux.Links() {
		if l.Up && time.Since(l.Heard) < heardWithin {
			servers = append(servers, l.To)
		}
	}
	return servers
}

// askLinks asks the nodes to which this one has a link whom they reach. Nodes of older versions do not answer.
func (n *Node) askLinks() bridges {
	ctx, cancel := context.WithTimeout(n.ctx, heardWithin)
	defer cancel()
	all := make(bridges)
	for r := range askAll[[]raft.ServerID](ctx, n.peers, n.peers.linkedServers(), askReached, nil) {
		for _, server := range r.Reply {
			all[server] = append(all[server], r.From)
		}
	}
	return all
}

// bridge returns a voter that should lead the group instead of this node, because it reaches a member that this node does not. It returns ""
// if there is none.
func (n *Node) bridge(g *raft.Group) raft.ServerID {
	found := n.bridges.Load()
	if found == nil || len(*found) == 0 {
		return ""
	}
	members := g.Members()
	for _, lost := range members {
		for _, m := range members {
			if node := n.memberOf(m.Server); m.Voter && node != nil && !node.Drained && slices.Contains((*found)[lost.Server], m.Server) {
				return m.Server
			}
		}
	}
	return ""
}

// handToBridges hands over the leadership of each group that has a bridge. The node asks for it again when it reaches all members.
func (n *Node) handToBridges() {
	ctx, cancel := context.WithTimeout(n.ctx, transferTime)
	defer cancel()
	var all errgroup.Group
	all.SetLimit(stopParallel)
	for _, g := range n.groups() {
		if to := n.bridge(g); to != "" && g.IsLeader() {
			all.Go(func() error {
				err := g.Transfer(ctx, to)
				n.log.Info("this node does not reach a replica, and lets a node lead that does", zap.Uint64("group", g.ID()), zap.String("node", string(to)), zap.Error(err))
				return nil
			})
		}
	}
	_ = all.Wait()
}
