package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/prose"
)

const (
	// starvedLateness is the mean lateness of a node that lacks CPU time. Busy nodes have a few milliseconds.
	starvedLateness = 25 * time.Millisecond
	// muchJitter is by how much the mean round trip of a lossy or congested network exceeds the shortest.
	muchJitter = 20 * time.Millisecond
)

// RoundTrip is how long the pings between two nodes have taken in about the last 15 seconds.
type RoundTrip struct {
	Least time.Duration `json:"least"`
	Mean  time.Duration `json:"mean"`
}

// LongPause is far longer than the period of a CPU quota.
const LongPause = 500 * time.Millisecond

// Pauses are the times in about the last minute in which a process did not run for at least LongPause.
type Pauses struct {
	Count   int           `json:"count,omitempty"`
	Longest time.Duration `json:"longest,omitempty"`
}

// examineDelays finds a node that lacks CPU time, or else one whose network is slow to all other nodes.
func (s *Snapshot) examineDelays(found *Findings, n *Node) {
	var f *Finding
	best, others, _ := s.roundTrips(n.Id)
	switch {
	case n.Lateness >= starvedLateness && n.Pauses.Count >= repeatedSteps:
		f = found.add(levelWarning, "cpu-slow", n.About(), "The process of node %d keeps pausing.", n.Id).
			shares(n, "pauses", "The processes of %s keep pausing.").
			because("It has paused %s in about a minute, once for at least %s. Its partitions wait meanwhile, or elect new leaders.",
				prose.Plural(n.Pauses.Count, "time"), prose.Span(n.Pauses.Longest)).
			do("Look for snapshots or migrations of its virtual machine, swapping, a frozen container, and its CPU limit.")
	case n.Lateness >= starvedLateness:
		f = found.add(levelWarning, "cpu-slow", n.About(), "Node %d does not get enough CPU time.", n.Id).
			shares(n, "", "The processes of %s do not get enough CPU time.").
			because("Its timers fire %s late on average, and each request waits likewise.", prose.Span(n.Lateness)).
			do("Check its CPU limit, other processes on its machine, swapping, and pauses of its virtual machine.")
	case s.lossy(n):
		f = found.add(levelWarning, "network-slow", n.About(), "The network of node %d loses packets or is congested.", n.Id).
			shares(n, "", "The network between %s loses packets or is congested.").
			because("A round trip to another node takes %s on average, and %s at best.", prose.Span(best.Mean), prose.Span(best.Least)).
			do("Look for retransmissions and drops on its machine with ss -ti and ip -s link, and for a full link.")
	case best.Least >= slowAck && others > 0 && best.Least >= 4*others:
		f = found.add(levelWarning, "network-slow", n.About(), "The network of node %d is slow.", n.Id).
			because("A round trip to another node takes %s, and %s between the others. Each ack of its partitions waits for one.",
				prose.Span(best.Least), prose.Span(others)).do("Check the route to its machine, and whether its link is full.")
	default:
		return
	}
	alone := best.Mean >= 4*others || f.Kind == "cpu-slow" &&
		!slices.ContainsFunc(s.Nodes, func(o *Node) bool { return o != n && 4*o.Lateness > n.Lateness })
	if f.after(burstPatience); others > 0 && alone && !n.Drained {
		f.do("Let the other nodes lead meanwhile:", "cluster", "drain", n.Id)
	}
}

// lossy reports whether the pings of a node vary by more than busy CPUs explain.
func (s *Snapshot) lossy(n *Node) bool {
	best, _, lateness := s.roundTrips(n.Id)
	return best.Mean >= 2*best.Least+muchJitter+4*lateness
}

// roundTrips returns the fastest round trip of a node, the fastest mean between the others, and the highest lateness.
func (s *Snapshot) roundTrips(id uint64) (best RoundTrip, others, lateness time.Duration) {
	for _, from := range s.Nodes {
		lateness = max(lateness, from.Lateness)
		for to, trip := range from.RoundTrips {
			if from.Id == id && (best.Mean == 0 || trip.Mean < best.Mean) {
				best = trip
			} else if from.Id != id && to != id && (others == 0 || trip.Mean < others) {
				others = trip.Mean
			}
		}
	}
	return best, others, lateness
}

// examineStalls finds a node that does not answer, although its connections keep opening. It reports whether it has.
func (s *Snapshot) examineStalls(found *Findings, n *Node) bool {
	all := tallies(s.Nodes, LinkLost, byCause)
	i := slices.IndexFunc(all, func(t *tally) bool { return t.Peer == n.Id && t.continues() && t.Ago < leastPause })
	if i < 0 || n.Port != PortAccepts || n.Revoked {
		return false
	}
	found.add(LevelProblem, "node-cut-off", n.About(), "The connections to node %d at %s open and then stall: %s %s.", n.Id, n.Address,
		prose.Plural(all[i].within(FailureWindow), "time"), all[i].period()).unsettling().
		because("Its network probably drops large packets or many packets, unless its process keeps pausing. It may still lead partitions.").
		do("Check the MTU of its network, for example with ping -M do -s 1472, and look for packet loss.").
		do("Meanwhile stop the node, so that the others lead. See whether they can:", "cluster", "can-stop", n.Id)
	return true
}

// examineReach finds a node that publishers seem unable to reach: only its partitions of a stream get no records, and a
// host is connected to all other leaders. One idle partition may just have no keys, so that is a note.
func (s *Snapshot) examineReach(found *Findings, n *Node) {
	var names []string
	idle := 0
	for _, st := range s.Streams {
		if count := s.avoided(st, n); count > 0 {
			names, idle = append(names, st.Name), idle+count
		}
	}
	if idle == 0 {
		return
	}
	f := found.add(levelNote, "node-unreached", n.About(), "Clients do not seem to reach node %d. Streams: %s.", n.Id, prose.SomeNames(names)).
		after(burstPatience).
		because("Its %s no records while those of the other leaders do, and their clients have no connection to it.",
			prose.Numbered(idle, "partition gets", "partitions get"))
	if idle > 1 {
		f.Level = levelWarning
	}
	address := n.Address + " (advertise)"
	if n.ExternalAddress != "" {
		address = fmt.Sprintf("%s (advertise-external) or %s", n.ExternalAddress, address)
	}
	f.do("Check from a client's machine that " + address + " leads to this node: the setting, DNS, and firewalls.")
}

// avoided returns how many partitions of a stream a node leads, if examineReach has to report them.
func (s *Snapshot) avoided(st *Stream, n *Node) (led int) {
	var busy []*Node
	for _, g := range st.Groups {
		switch leader := s.Node(g.Leader); {
		case leader == nil, leader == n && g.Records > 0:
			return 0
		case leader == n:
			led++
		case g.Records > 0:
			busy = append(busy, leader)
		}
	}
	if len(busy) < 2 || 5*len(busy) < 4*(len(st.Groups)-led) || len(n.Hosts) == MostHosts {
		return 0
	}
	for _, host := range busy[0].Hosts {
		if lacks := func(n *Node) bool { return !slices.Contains(n.Hosts, host) }; lacks(n) && !slices.ContainsFunc(busy, lacks) {
			return led
		}
	}
	return 0
}
