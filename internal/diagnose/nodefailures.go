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
	// RestartMemory is for how long a restart counts.
	RestartMemory = 24 * time.Hour
	// A node keeps restarting after manyCrashes, or after manyRestarts of any kind within an hour.
	manyCrashes  = 3
	manyRestarts = 5
	// leastUptime is how long such a node must run before the finding ends.
	leastUptime = 5 * time.Minute
)

// recurs reports whether a node keeps restarting: its newest least restarts came within period, and it has since run
// for less time than they spanned, or less than leastUptime.
func recurs(restarts []Restart, least int, period time.Duration) bool {
	if len(restarts) < least {
		return false
	}
	took := restarts[least-1].Ago - restarts[0].Ago
	return took <= period && restarts[0].Ago < max(leastUptime, took)
}

func (n *Node) crashes() []Restart {
	return slices.DeleteFunc(slices.Clone(n.Restarts), func(r Restart) bool { return !r.Crashed })
}

// addShared adds one finding for a cause on some nodes.
func (all *Findings) addShared(level, kind string, ids []uint64, format string, args ...any) *Finding {
	f := all.add(level, kind, fmt.Sprint(KindNode, " ", ids[0]), format, args...)
	if len(ids) > 1 {
		f.About = "cluster"
		f.Nodes = ids
	}
	return f
}

// examineNodeFailures adds what keeps failing on some of the nodes, once for each cause.
func (s *Snapshot) examineNodeFailures(found *Findings, nodes []*Node) {
	s.examineRestarts(found, nodes)
	s.examineFlapping(found, nodes)
	s.examineLostClients(found, nodes)
	s.examineClientLinks(found, nodes)
	s.examineDroppedPublishes(found, nodes)
	for _, t := range tallies(nodes, Exhausted, byCause) {
		if t.continues() {
			found.addShared(levelWarning, "memory-exhausted", t.nodes, "The memory budget %s of %s had no room %s %s.",
				t.Reason,
				t.where(), prose.Plural(t.within(FailureWindow), "time"), t.period()).
				because("It is for %s. Clients that need more are refused.", t.Words).
				do("Look for a client that opens or sends too much:", "client", "ls", "--node", t.nodes[0]).
				do("If the load is intended, raise memory.limit and restart the node.")
		}
	}
}

func (s *Snapshot) examineDroppedPublishes(found *Findings, nodes []*Node) {
	for _, t := range tallies(nodes, PublishDropped, byCause) {
		if i := slices.IndexFunc(s.Streams, func(st *Stream) bool { return st.Id == t.Stream }); i >= 0 {
			found.addShared(levelWarning, "publishes-dropped", t.nodes, "For stream %s, %s dropped %s %s.",
				s.Streams[i].Name,
				t.where(), prose.Plural(t.within(FailureWindow), "unacknowledged record"), t.period()).
				because("A partition took no records for too long, and their clients had left or memory was short.").
				do("Publish them again. A client that waits for its acks knows which ones.")
		}
	}
}

func (s *Snapshot) examineRestarts(found *Findings, nodes []*Node) {
	var looping, crashed []uint64
	for _, n := range nodes {
		if crashes := n.crashes(); recurs(crashes, manyCrashes, RestartMemory) || recurs(n.Restarts, manyRestarts, time.Hour) {
			looping = append(looping, n.Id)
		} else if len(crashes) > 0 && crashes[0].Ago < time.Hour {
			crashed = append(crashed, n.Id)
		}
	}
	report := func(level, kind, format string, ids []uint64) {
		if len(ids) == 0 {
			return
		}
		f := found.addShared(level, kind, ids, format, prose.Nodes(ids))
		for _, id := range ids {
			n := s.Node(id)
			f.because("Node %d has had %s in %s, %d after a crash, kill or power cut, and has been up for %s.",
				id, prose.Plural(len(n.Restarts), "restart"),
				prose.Roughly(n.Restarts[len(n.Restarts)-1].Ago), len(n.crashes()), prose.Roughly(n.Restarts[0].Ago))
			if failed := s.lastExitError(n); failed != nil {
				f.because("It exited %s ago with %s, %s.", prose.Roughly(failed.Ago), failed.Reason, failed.Words)
			}
		}
		f.do("Read the node log before each start. If it gives no reason, look for the OOM killer in dmesg, and for a failing liveness probe.")
	}
	report(levelWarning, "node-restarting", "The process of %s keeps restarting.", looping)
	report(levelNote, "node-crashed", "The process of %s has crashed or was killed in the last hour.", crashed)
}

// ofPeer sums the failures of a kind that the other nodes have counted for a node.
func (s *Snapshot) ofPeer(kind string, n *Node) *tally {
	for _, t := range tallies(s.Nodes, kind, func(c Cause) Cause { return Cause{Peer: c.Peer} }) {
		if t.Peer == n.Id {
			return t
		}
	}
	return new(tally)
}

// lastExitError returns the last error with which a node has exited, or nil.
func (s *Snapshot) lastExitError(n *Node) *tally {
	if t := s.ofPeer(PeerFailed, n); t.Total > 0 {
		return t
	}
	return nil
}

// examineFlapping finds nodes that keep losing their connections to other nodes without a restart. A broken connection
// has two ends, so it blames the nodes that have lost the most different peers.
func (s *Snapshot) examineFlapping(found *Findings, nodes []*Node) {
	peers := make(map[uint64]map[uint64]bool)
	most := 0
	var all tally
	for _, n := range s.Nodes {
		for _, t := range tallies([]*Node{n}, LinkLost, byCause) {
			other := s.Node(t.Peer)
			if other == nil || !other.Reachable {
				continue
			}
			if s.verdict(n.Id).Starved || s.verdict(other.Id).Starved { // examineDelays names the cause
				continue
			}
			if len(other.Restarts) > 0 { // that explains the earlier losses
				t.Counts = t.Counts[:min(len(t.Counts), int(other.Restarts[0].Ago/FailureStep))]
			}
			if !t.continues() {
				continue
			}
			all.add(&t.Failure, n.Id)
			for a, b := range map[uint64]uint64{n.Id: t.Peer, t.Peer: n.Id} {
				if peers[a] == nil {
					peers[a] = make(map[uint64]bool)
				}
				peers[a][b] = true
				most = max(most, len(peers[a]))
			}
		}
	}
	var ids []uint64
	for _, n := range nodes {
		if most > 0 && len(peers[n.Id]) == most {
			ids = append(ids, n.Id)
		}
	}
	if len(ids) > 0 {
		f := found.addShared(levelWarning, "node-flapping", ids,
			"The peer connections of %s have broken repeatedly %s.", prose.Nodes(ids), all.period()).
			because("No restart explains it, so the network drops out or the process pauses. Each time, partitions may elect new leaders.").
			do("Check the network for packet loss, and the machine for swapping and CPU throttling.")
		if len(ids) == 1 && most > 1 && s.Node(ids[0]).mayLead() {
			f.do("Let the other nodes lead meanwhile:", "cluster", "drain", ids[0])
		}
	}
}

// examineBackground finds background tasks that keep failing. A task that fails for several streams is one finding.
func (s *Snapshot) examineBackground(found *Findings) {
	for _, t := range tallies(s.Nodes, Background, func(c Cause) Cause { return Cause{Reason: c.Reason} }) {
		if t.continues() {
			found.addShared(levelWarning, "task-stuck", t.nodes, "The background task %q does not finish on %s.",
				t.Reason, t.where()).
				because("Its attempts have failed %s: %s.", t.period(), t.Words).
				do("Remove that cause, and the task continues by itself. The node log names all affected streams.")
		}
	}
}
