package diagnose

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// examineDelays finds a node that lacks CPU time, or else one whose network is slow to all other nodes.
func (s *Snapshot) examineDelays(found *Findings, n *Node) {
	var f *Finding
	v := s.verdict(n.Id)
	best := v.Trip
	others := v.OthersTrip
	switch {
	case v.KeepsPausing:
		f = found.add(levelWarning, "cpu-slow", n.About(), "The process of node %d keeps pausing.", n.Id).
			mergeable(n, "pauses", "The processes of %s keep pausing.").
			because("It has paused %s in about a minute, once for at least %s. Its partitions wait meanwhile, or elect new leaders.",
				prose.Plural(n.Pauses.Count, "time"), prose.Span(n.Pauses.Longest)).
			do(lookAtPauses)
	case v.Starved:
		f = found.add(levelWarning, "cpu-slow", n.About(), "Node %d does not get enough CPU time.", n.Id).
			mergeable(n, "", "The processes of %s do not get enough CPU time.").
			because("Its timers fire %s late on average, and each request waits likewise.", prose.Span(n.Lateness)).
			do("Check its CPU limit, other processes on its machine, swapping, and pauses of its virtual machine.")
	case v.Lossy:
		f = found.add(levelWarning, "network-slow", n.About(), "The network of node %d loses packets or is congested.",
			n.Id).
			mergeable(n, "", "The network between %s loses packets or is congested.").
			because("A round trip to another node takes %s on average, and %s at best.",
				prose.Span(best.Mean), prose.Span(best.Least)).
			do(lookAtNetwork)
	case v.Far:
		f = found.add(levelWarning, "network-slow", n.About(), "The network of node %d is slow.", n.Id).
			because("A round trip to another node takes %s, and %s between the others. Each ack of its partitions waits for one.",
				prose.Span(best.Least),
				prose.Span(others)).
			do("Check the route to its machine, and whether its link is full.")
	default:
		return
	}
	// A drain helps only if the other nodes are far better off.
	alone := best.Mean >= health.FarWorse*others || v.StarvedAlone
	f.after(burstGrace)
	if others > 0 && alone && n.mayLead() {
		f.do("Let the other nodes lead meanwhile:", "cluster", "drain", n.Id)
	}
}

// examineStalls finds a node that does not answer, although its connections keep opening. It reports whether it has
// added a finding.
func (s *Snapshot) examineStalls(found *Findings, n *Node) bool {
	all := sumFailures(s.Nodes, LinkLost, byCause)
	i := slices.IndexFunc(all,
		func(t *failureSum) bool { return t.Peer == n.Id && t.isOngoing() && t.Ago < minQuietTime })
	if i < 0 || n.Port != PortAccepts || n.Revoked {
		return false
	}
	found.add(LevelProblem, "node-cut-off", n.About(), "The connections to node %d at %s open and then stall: %s %s.",
		n.Id, n.Address,
		prose.Plural(all[i].countInLast(FailureWindow), "time"), all[i].describePeriod()).unsettling().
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
			names = append(names, st.Name)
			idle += count
		}
	}
	if idle == 0 {
		return
	}
	f := found.add(levelNote, "node-unreached", n.About(), "Clients do not seem to reach node %d. Streams: %s.",
		n.Id, prose.SomeNames(names)).
		after(burstGrace).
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

// avoided returns how many partitions of a stream n leads, if publishers seem unable to reach n. Otherwise it returns
// 0. The signs are that these partitions get no records, at least 80% of the others do, and some client host is
// connected to all busy leaders but not to n.
func (s *Snapshot) avoided(st *Stream, n *Node) (led int) {
	var busy []*Node // the leader of each other partition that gets records
	for _, g := range st.Groups {
		leader := s.Node(g.Leader)
		switch {
		case leader == nil, leader == n && g.Records > 0:
			return 0
		case leader == n:
			led++
		case g.Records > 0:
			busy = append(busy, leader)
		}
	}
	mostOthersBusy := len(busy) >= 2 && 5*len(busy) >= 4*(len(st.Groups)-led)
	hostsIncomplete := len(n.Hosts) == MostHosts
	if !mostOthersBusy || hostsIncomplete {
		return 0
	}
	for _, host := range busy[0].Hosts {
		lacksHost := func(n *Node) bool { return !slices.Contains(n.Hosts, host) }
		if lacksHost(n) && !slices.ContainsFunc(busy, lacksHost) {
			return led
		}
	}
	return 0
}
