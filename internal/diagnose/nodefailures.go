package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Restart is a start of a node on a data directory that had run before.
type Restart struct {
	Ago     time.Duration `json:"ago"`
	Crashed bool          `json:"crashed,omitempty"` // the run before did not end with a shutdown
}

const (
	// RestartWindow is how far back the restarts of a node are reported.
	RestartWindow = 24 * time.Hour
	// A node is in a restart loop if it has had manyCrashes within RestartWindow, or manyRestarts of any kind within an
	// hour.
	manyCrashes  = 3
	manyRestarts = 5
	// minStableUptime is the shortest uptime after which a restart loop counts as over.
	minStableUptime = 5 * time.Minute
)

// inRestartLoop reports whether the node keeps restarting.
func (n *Node) inRestartLoop() bool {
	return recurs(n.crashes(), manyCrashes, RestartWindow) || recurs(n.Restarts, manyRestarts, time.Hour)
}

// recurs reports whether the last n restarts happened within period, and may not be over. They are over when the node
// has been up for as long as they spanned, and for at least minStableUptime. restarts has the newest first.
func recurs(restarts []Restart, n int, period time.Duration) bool {
	if len(restarts) < n {
		return false
	}
	uptime := restarts[0].Ago
	span := restarts[n-1].Ago - uptime
	return span <= period && uptime < max(minStableUptime, span)
}

// crashes returns the restarts that followed a crash, the newest first.
func (n *Node) crashes() []Restart {
	return slices.DeleteFunc(slices.Clone(n.Restarts), func(r Restart) bool { return !r.Crashed })
}

// addForNodes adds one finding for a cause that affects the nodes with these IDs. The finding is about the node if there
// is only one, and otherwise about the cluster.
func (all *Findings) addForNodes(level, kind string, ids []uint64, format string, args ...any) *Finding {
	f := all.add(level, kind, fmt.Sprint(KindNode, " ", ids[0]), format, args...)
	if len(ids) > 1 {
		f.About = "cluster"
		f.Nodes = ids
	}
	return f
}

// examineNodeFailures reports the failures that keep occurring on the given nodes, with one finding for each cause.
func (s *Snapshot) examineNodeFailures(found *Findings, nodes []*Node) {
	s.examineRestarts(found, nodes)
	s.examineFlapping(found, nodes)
	s.examineLostClients(found, nodes)
	s.examineClientLinks(found, nodes)
	s.examineDroppedPublishes(found, nodes)
	examineExhaustedBudgets(found, nodes)
}

// examineExhaustedBudgets reports the memory budgets that keep running out.
func examineExhaustedBudgets(found *Findings, nodes []*Node) {
	for _, t := range sumFailures(nodes, Exhausted, byCause) {
		if t.isOngoing() {
			budget := t.Reason
			purpose := t.Words
			found.addForNodes(levelWarning, "memory-exhausted", t.nodes, "The memory budget %s of %s had no room %s %s.",
				budget, t.nodeNames(), prose.Plural(t.countInLast(FailureWindow), "time"), t.describePeriod()).
				because("It is for %s. Clients that need more are refused.", purpose).
				do("Look for a client that opens or sends too much:", "client", "ls", "--node", t.nodes[0]).
				do("If the load is intended, raise memory.limit and restart the node.")
		}
	}
}

// examineDroppedPublishes reports the unacknowledged records that nodes have dropped because a partition stalled.
func (s *Snapshot) examineDroppedPublishes(found *Findings, nodes []*Node) {
	for _, t := range sumFailures(nodes, PublishDropped, byCause) {
		if i := slices.IndexFunc(s.Streams, func(st *Stream) bool { return st.Id == t.Stream }); i >= 0 {
			found.addForNodes(levelWarning, "publishes-dropped", t.nodes, "For stream %s, %s dropped %s %s.",
				s.Streams[i].Name, t.nodeNames(), prose.Plural(t.countInLast(FailureWindow), "unacknowledged record"),
				t.describePeriod()).
				because("A partition took no records for too long, and their clients had left or memory was short.").
				do("Publish them again. A client that waits for its acks knows which ones.")
		}
	}
}

// examineRestarts warns of nodes in a restart loop, and notes other nodes that have crashed in the last hour.
func (s *Snapshot) examineRestarts(found *Findings, nodes []*Node) {
	var looping, crashed []uint64
	for _, n := range nodes {
		crashes := n.crashes()
		if n.inRestartLoop() {
			looping = append(looping, n.Id)
		} else if len(crashes) > 0 && crashes[0].Ago < time.Hour {
			crashed = append(crashed, n.Id)
		}
	}
	report := func(level, kind, format string, ids []uint64) {
		if len(ids) == 0 {
			return
		}
		f := found.addForNodes(level, kind, ids, format, prose.Nodes(ids))
		for _, id := range ids {
			n := s.Node(id)
			newest := n.Restarts[0]
			oldest := n.Restarts[len(n.Restarts)-1]
			f.because("Node %d has had %s in %s, %d after a crash, kill or power cut, and has been up for %s.",
				id, prose.Plural(len(n.Restarts), "restart"), prose.Roughly(oldest.Ago), len(n.crashes()),
				prose.Roughly(newest.Ago))
			if failed := s.lastExitError(n); failed != nil {
				f.because("It exited %s ago with %s, %s.", prose.Roughly(failed.Ago), failed.Reason, failed.Words)
			}
		}
		f.do("Read the node log before each start. If it gives no reason, look for the OOM killer in dmesg, and for a failing liveness probe.")
	}
	report(levelWarning, "node-restarting", "The process of %s keeps restarting.", looping)
	report(levelNote, "node-crashed", "The process of %s has crashed or was killed in the last hour.", crashed)
}

// peerFailures sums the failures of a kind that the other nodes have counted about node n.
func (s *Snapshot) peerFailures(kind string, n *Node) *failureSum {
	for _, t := range sumFailures(s.Nodes, kind, func(c Cause) Cause { return Cause{Peer: c.Peer} }) {
		if t.Peer == n.Id {
			return t
		}
	}
	return new(failureSum)
}

// lastExitError returns the last error with which a node has exited, or nil.
func (s *Snapshot) lastExitError(n *Node) *failureSum {
	if t := s.peerFailures(PeerFailed, n); t.Total > 0 {
		return t
	}
	return nil
}

// examineFlapping finds nodes that keep losing their connections to other nodes without a restart. A broken connection
// has two ends, so it blames the nodes that have lost the most different peers.
func (s *Snapshot) examineFlapping(found *Findings, nodes []*Node) {
	lostPeers := make(map[uint64]map[uint64]bool) // by node
	most := 0                                     // the size of the largest set in lostPeers
	noteLost := func(node, peer uint64) {
		if lostPeers[node] == nil {
			lostPeers[node] = make(map[uint64]bool)
		}
		lostPeers[node][peer] = true
		most = max(most, len(lostPeers[node]))
	}
	var all failureSum
	for _, n := range s.Nodes {
		for _, t := range sumFailures([]*Node{n}, LinkLost, byCause) {
			other := s.Node(t.Peer)
			if other == nil || !other.Reachable {
				continue
			}
			if s.verdict(n.Id).Starved || s.verdict(other.Id).Starved { // examineDelays names the cause
				continue
			}
			if len(other.Restarts) > 0 { // the peer's last restart explains the losses before it
				stepsSinceRestart := int(other.Restarts[0].Ago / FailureStep)
				t.Counts = t.Counts[:min(len(t.Counts), stepsSinceRestart)]
			}
			if !t.isOngoing() {
				continue
			}
			all.add(&t.Failure, n.Id)
			noteLost(n.Id, t.Peer)
			noteLost(t.Peer, n.Id)
		}
	}
	var ids []uint64
	for _, n := range nodes {
		if most > 0 && len(lostPeers[n.Id]) == most {
			ids = append(ids, n.Id)
		}
	}
	if len(ids) > 0 {
		f := found.addForNodes(levelWarning, "node-flapping", ids,
			"The peer connections of %s have broken repeatedly %s.", prose.Nodes(ids), all.describePeriod()).
			because("No restart explains it, so the network drops out or the process pauses. Each time, partitions may elect new leaders.").
			do("Check the network for packet loss, and the machine for swapping and CPU throttling.")
		if len(ids) == 1 && most > 1 && s.Node(ids[0]).mayLead() {
			f.do("Let the other nodes lead meanwhile:", "cluster", "drain", ids[0])
		}
	}
}

// examineBackground finds background tasks that keep failing. A task that fails for several streams is one finding.
func (s *Snapshot) examineBackground(found *Findings) {
	for _, t := range sumFailures(s.Nodes, Background, func(c Cause) Cause { return Cause{Reason: c.Reason} }) {
		if t.isOngoing() {
			found.addForNodes(levelWarning, "task-stuck", t.nodes, "The background task %q does not finish on %s.",
				t.Reason, t.nodeNames()).
				because("Its attempts have failed %s: %s.", t.describePeriod(), t.Words).
				do("Remove that cause, and the task continues by itself. The node log names all affected streams.")
		}
	}
}
