package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A replica is cut off if it reaches no leader and cannot expect one, or if its disk hangs or has no room for records.
// WatchContact decides that for the catalog and for each partition, and stores it in the group (raft.Group.CutOff). The
// node as a whole is cut off if its catalog is. Everything else follows from that:
//
//	requests       that need the leader fail with NOT_LEADER, in every protocol, without waiting for an election
//	readers        get NOT_LEADER when they have read all that the replica has
//	TOPOLOGY       marks the node as draining, so that the client asks another node
//	gRPC           the node is not serving, and calls of LogService that wait fail
//	NATS           clients are disconnected, so that they connect to another node
//
// The node still serves requests that need no other node. It cannot tell whether the other nodes are down, in which
// case clients have no better node.

const (
	// minorityTimeout is how long a replica may lack links to a majority of its voters before it is cut off. A link
	// that merely broke reconnects sooner.
	minorityTimeout = peer.WatchEvery / 2
	// electionTimeout is how long a replica that has these links waits for a leader before it is cut off.
	electionTimeout = 2 * time.Second
	// endWaitsEvery is how often the node ends the waits of readers at replicas that stay cut off.
	endWaitsEvery = time.Second
)

// contact says which members of its Raft group a replica can reach.
type contact uint8

const (
	contactLeader   contact = iota // a leader; or it leads, and reaches a majority
	contactMajority                // a majority of the voters, but no leader
	contactMinority                // neither
)

// contactOf returns the contact of the replica on the server me. up lists me and the servers to which it has a link.
// members is empty for a replica that has just been added.
func contactOf(me, leader raft.ServerID, members func() []raft.Member, up []raft.ServerID) contact {
	if leader != me && slices.Contains(up, leader) {
		return contactLeader
	}
	voters, reached := 0, 0
	for _, m := range members() {
		if m.Voter {
			voters++
			if slices.Contains(up, m.Server) {
				reached++
			}
		}
	}
	switch {
	// This comes before the next case: a leader without a majority cannot commit, although it still takes itself for
	// the leader.
	case voters > 0 && reached <= voters/2:
		return contactMinority
	case leader == me:
		return contactLeader
	}
	return contactMajority
}

// lostContact says since when a replica has had a contact other than contactLeader.
type lostContact struct {
	contact
	since time.Time
}

func (l lostContact) cutOff(now time.Time) bool {
	elapsed := now.Sub(l.since)
	switch l.contact {
	case contactMinority:
		return elapsed >= minorityTimeout
	case contactMajority:
		return elapsed >= electionTimeout
	}
	return false
}

// WatchContact decides which replicas are cut off, until the node stops.
func (rs *Replicas) WatchContact() {
	var lost map[*raft.Group]lostContact
	var lastStranded time.Time // when Listener.Stranded was last called
	var upBefore []raft.ServerID
	for range rs.Every(peer.WatchEvery) {
		now := time.Now()
		up := rs.peers.ConnectedServers()
		wasCutOff := rs.CutOff()
		stillLost := make(map[*raft.Group]lostContact)
		endWaits := false
		allLed := true
		sameLinks := slices.Equal(up, upBefore)
		upBefore = up
		for _, g := range rs.Groups() {
			l := lost[g]
			leader := g.Leader()
			allLed = allLed && leader != ""
			// A leader keeps its majority while no link changes, so skip the check then. It lists the members of the
			// group, which would be most of the allocations of an idle node.
			steady := sameLinks && leader == rs.Self && l.contact == contactLeader
			if !steady {
				if c := contactOf(rs.Self, leader, g.Members, up); c != l.contact {
					l = lostContact{contact: c, since: now}
				}
			}
			if l.contact != contactLeader {
				stillLost[g] = l
			}
			if l.cutOff(now) {
				if p := rs.Partitions.Group(g.ID()); p != nil {
					p.Erasures.away.Add(1) // it may miss deletions; see returned.go
				}
			}
			cutOff := l.cutOff(now) || g.RefusesRecords() || rs.Stalled.Load()
			if !endWaits && cutOff { // at once if the replica was not cut off before, and then periodically
				endWaits = !g.CutOff() || now.Sub(lastStranded) >= endWaitsEvery
			}
			g.SetCutOff(cutOff)
		}
		lost = stillLost
		rs.peers.AllLed.Store(allLed)
		if rs.CutOff() != wasCutOff {
			rs.reportCutOff(!wasCutOff)
		}
		if endWaits {
			lastStranded = now
			rs.Hooks.Listener.Stranded()
		}
	}
}

// reportCutOff logs that the node has become cut off or has reconnected, and informs the front ends.
func (rs *Replicas) reportCutOff(cutOff bool) {
	if !cutOff {
		rs.Log.Info("this node reaches the cluster again")
	} else if !rs.Stalled.Load() { // WatchWrites has logged that
		rs.Log.Warn("this node reaches no leader of the cluster: it sends clients to other nodes")
	}
	rs.Hooks.OnCutOff(cutOff)
}

// OutOfDate reports whether the node may have missed a change of the streams or their partitions, because it is cut off
// or behind. A follower that knows its leader, but reports none in streams, has not caught up in time.
func (rs *Replicas) OutOfDate(streams []wire.StreamInfo) bool {
	all := rs.Partitions.All()
	for i := range streams {
		for number, info := range streams[i].Partitions {
			p := all[Key{streams[i].ID, uint32(number)}]
			if p == nil {
				continue
			}
			if p.Stale() {
				return true
			}
			if info.Leader == 0 && p.follows() {
				return true
			}
		}
	}
	return rs.CutOff()
}
