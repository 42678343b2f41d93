package peer

import (
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft"
)

const (
	// WatchEvery is how often a node looks for groups without a leader.
	WatchEvery = 250 * time.Millisecond
	// leaderlessFor is how long a group has no leader, while enough of its voters are connected, before one of them stands for
	// election. The heartbeats of a leader come sooner.
	leaderlessFor = time.Second
)

// WatchElections looks for groups that stay without a leader, for example after a start of all nodes, or after an election that no replica won. This
// node's replicas then stand for election. Raft's own timers would take up to six seconds. It returns when the node stops.
func (ps *Peers) WatchElections() {
	d := ps.detector
	since := make(map[*raft.Group]time.Time) // when a group was first seen without a leader
	for range ps.Every(WatchEvery) {
		if ps.AllLed.Load() { // a second look at all groups would be a twentieth of an idle node's work
			clear(since)
			continue
		}
		now := time.Now()
		up := d.peers.ConnectedServers()
		still := make(map[*raft.Group]time.Time)
		for _, g := range d.peers.Groups.Groups() {
			if g.Leader() != "" {
				continue
			}
			turn, stands := d.turn(g, "", up)
			first, seen := since[g]
			if !seen || !stands {
				still[g] = now
				continue
			}
			still[g] = first
			if now.Sub(first) < leaderlessFor+time.Duration(turn)*campaignEvery || g.Electing() {
				continue
			}
			still[g] = now
			if err := g.Campaign(); err != nil {
				ps.Log.Debug("cannot stand for election", zap.Uint64("group", g.ID()), zap.Error(err))
			}
		}
		since = still
	}
}
