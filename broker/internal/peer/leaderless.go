package peer

import (
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft"
)

const (
	// WatchEvery is how often a node looks for groups without a leader.
	WatchEvery = 250 * time.Millisecond
	// leaderlessTimeout is how long a group has no leader, while enough of its voters are connected, before one of them
	// stands for election. The heartbeats of a leader come sooner.
	leaderlessTimeout = time.Second
)

// WatchElections makes this node's replicas stand for election in groups that stay without a leader, for example after
// a start of all nodes, or after an election that no replica won. Raft's own timers would take up to six seconds. It
// returns when the node stops.
func (ps *Peers) WatchElections() {
	d := ps.Detector
	since := make(map[*raft.Group]time.Time) // when a group was first seen without a leader
	for range ps.Every(WatchEvery) {
		if ps.AllLed.Load() { // a second pass over all groups would be a twentieth of an idle node's work
			clear(since)
			continue
		}
		now := time.Now()
		up := d.peers.ConnectedServers()
		stillSince := make(map[*raft.Group]time.Time)
		for _, g := range d.peers.Groups.Groups() {
			if g.Leader() != "" {
				continue
			}
			rank, stands := d.campaignRank(g, "", up)
			first, seen := since[g]
			if !seen || !stands {
				stillSince[g] = now
				continue
			}
			stillSince[g] = first
			wait := leaderlessTimeout + time.Duration(rank)*campaignEvery
			if now.Sub(first) < wait || g.Electing() {
				continue
			}
			stillSince[g] = now
			if err := g.Campaign(); err != nil {
				ps.Log.Debug("cannot stand for election", zap.Uint64("group", g.ID()), zap.Error(err))
			}
		}
		since = stillSince
	}
}
