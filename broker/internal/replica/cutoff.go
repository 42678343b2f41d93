package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A replica is cut off if it reaches no leader and cannot expect one, or if its disk hangs or has no room for records. WatchContact
// decides that for the catalog and for each partition, and stores it in the group (raft.Group.CutOff). The node as a whole is cut off if its
// catalog is. Everything else follows from that:
//
//	requests       that need the leader fail with NOT_LEADER, on every door: the group does not wait
//	readers        get NOT_LEADER when they have read all that the replica has
//	TOPOLOGY       marks the node as draining, so that the client asks another node
//	gRPC           the node is not serving, and calls of LogService that wait fail
//	NATS           clients are disconnected, so that they connect to another node
//
// The node still serves what needs no other node. It cannot tell whether the others are down, and then clients have no better one.

const (
	// minorityFor is how long a replica has no link to a majority of its voters before it is cut off. A link that broke is back sooner.
	minorityFor = peer.WatchEvery / 2
	// electionFor is how long a replica that has these links waits for a leader before it is cut off.
	electionFor = 2 * time.Second
	// endWaitsEvery is how often the node looks for readers that have come to wait at a replica that is cut off.
	endWaitsEvery = time.Second
)

// contact is what a replica reaches of its group.
type contact uint8

const (
	contactLeader   contact = iota // a leader; or it leads, and reaches a majority
	contactMajority                // a majority of the voters, but no leader
	contactMinority                // neither
)

// contactOf returns what the replica on the server me reaches. up are the servers to which it has a link, and me. A replica that has just
// been added knows no members.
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
	return l.contact == contactMinority && now.Sub(l.since) >= minorityFor || l.contact == contactMajority && now.Sub(l.since) >= electionFor
}

// WatchContact decides which replicas are cut off, until the node stops.
func (rs *Replicas) WatchContact() {
	var lost map[*raft.Group]lostContact
	var ended time.Time // when endWaits last ran
	var upBefore []raft.ServerID
	for range rs.Every(peer.WatchEvery) {
		now := time.Now()
		up := rs.peers.ConnectedServers()
		was := rs.CutOff()
		still := make(map[*raft.Group]lostContact)
		end := false
		allLed := true
		sameLinks := slices.Equal(up, upBefore)
		upBefore = up
		for _, g := range rs.Groups() {
			l, leader := lost[g], g.Leader()
			allLed = allLed && leader != ""
			// A leader keeps its majority while no link changes. Listing the members of each group would be most of an idle node's garbage.
			if steady := sameLinks && leader == rs.Self && l.contact == contactLeader; !steady {
				if c := contactOf(rs.Self, leader, g.Members, up); c != l.contact {
					l = lostContact{c, now}
				}
			}
			if l.contact != contactLeader {
				still[g] = l
			}
			if l.cutOff(now) {
				if p := rs.Partitions.Group(g.ID()); p != nil {
					p.Erasures.away.Add(1)
				}
			}
			is := l.cutOff(now) || g.RefusesRecords() || rs.Stalled.Load()
			end = end || is && (!g.CutOff() || now.Sub(ended) >= endWaitsEvery)
			g.SetCutOff(is)
		}
		lost = still
		rs.peers.AllLed.Store(allLed)
		if rs.CutOff() != was {
			rs.tellCutOff(!was)
		}
		if end {
			ended = now
			rs.Hooks.Listener.Stranded()
		}
	}
}

// tellCutOff tells the log and the front ends that the node is cut off, or is not any more.
func (rs *Replicas) tellCutOff(is bool) {
	if !is {
		rs.Log.Info("this node reaches the cluster again")
	} else if !rs.Stalled.Load() { // WatchWrites has logged that
		rs.Log.Warn("this node reaches no leader of the cluster: it sends clients to other nodes")
	}
	rs.Hooks.OnCutOff(is)
}

// OutOfDate reports whether the node may have missed any change of the streams or their partitions, because it is cut off or behind.
// A follower that knows its leader names none if it has not caught up in time.
func (rs *Replicas) OutOfDate(streams []wire.StreamInfo) bool {
	all := rs.Partitions.All()
	for i := range streams {
		for number, info := range streams[i].Partitions {
			if p := all[Key{streams[i].ID, uint32(number)}]; p != nil && (p.Stale() || info.Leader == 0 && p.follows()) {
				return true
			}
		}
	}
	return rs.CutOff()
}
