package diagnose

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// MostHosts is how many hosts of clients a node reports.
const MostHosts = 1000

const (
	// A client that opens this many short connections in 30 seconds gets a note, or a warning.
	someShortLived = 40
	manyShortLived = 60
	// A host is reported if it has resets in resetSteps steps within resetPeriod. A cron job that is killed has fewer.
	resetSteps  = 4
	resetPeriod = 2 * time.Minute
)

// lostHosts returns the client hosts whose connections to a node have timed out, and have not come back for at least
// minAge. A host may just be off, so it counts only if it reaches other nodes, or if the node has lost several hosts
// and has no client left.
func (s *Snapshot) lostHosts(n *Node, minAge time.Duration) (hosts []string) {
	lost := sumFailures([]*Node{n}, ClientLost, byCause)
	for _, t := range lost {
		connected := func(n *Node) bool { return slices.Contains(n.Hosts, t.Host) }
		mayBeConnected := connected(n) || len(n.Hosts) == MostHosts // a full list may leave the host out
		if t.Ago < minAge || mayBeConnected || n.lostPeerAround(t.Ago) {
			continue
		}
		lostAllClients := len(n.Hosts) == 0 && len(lost) > 1
		if lostAllClients || slices.ContainsFunc(s.Nodes, connected) {
			hosts = append(hosts, t.Client)
		}
	}
	return hosts
}

// examineLostClients reports the nodes that some client hosts cannot reach any more. This replaces the finding
// node-unreached for these nodes.
func (s *Snapshot) examineLostClients(found *Findings, nodes []*Node) {
	var ids []uint64
	var hosts []string
	for _, n := range nodes {
		if lost := s.lostHosts(n, minQuietTime); len(lost) > 0 {
			ids = append(ids, n.Id)
			hosts = append(hosts, lost...)
		}
	}
	slices.Sort(hosts)
	if len(ids) > 0 {
		*found = slices.DeleteFunc(*found, func(f Finding) bool { // the same cause, with less evidence
			return f.Kind == "node-unreached" && slices.ContainsFunc(ids, func(id uint64) bool {
				return s.Node(id).About() == f.About
			})
		})
		found.addForNodes(levelWarning, "clients-lost", ids,
			"The connections between %s and the clients at %s have timed out, and have not come back.",
			prose.Nodes(ids), prose.SomeNames(slices.Compact(hosts))).
			because("The nodes reach each other, so no partition gets another leader. A client that cannot reach a leader has to wait.").
			do("Check that these hosts run, and the routes and firewalls between them and the nodes.")
	}
}

// lostPeerAround reports whether the node has lost a connection to another node within the given time, plus a margin.
func (n *Node) lostPeerAround(ago time.Duration) bool {
	return slices.ContainsFunc(n.Failures, func(f Failure) bool { return f.Kind == LinkLost && f.Ago < ago+minQuietTime })
}

// persistentFailures returns the failures of a kind that have occurred in each of the last three complete steps.
func persistentFailures(nodes []*Node, kind string) []*failureSum {
	return slices.DeleteFunc(sumFailures(nodes, kind, byCause), func(t *failureSum) bool {
		return len(t.Counts) <= repeatedSteps || slices.Contains(t.Counts[1:repeatedSteps+1], 0)
	})
}

// examineSlowReaders finds NATS clients for which messages keep waiting.
func (s *Snapshot) examineSlowReaders(found *Findings) {
	for _, t := range persistentFailures(s.Nodes, ReaderLags) {
		found.add(levelWarning, "client-reads-slowly", "cluster", "The %s reads more slowly than its messages arrive.",
			t.who()).
			because("The messages wait in %s. At a limit, the node disconnects it as a slow consumer, and core NATS messages are lost.",
				t.nodeNames()).
			do("Make the client or its network faster, spread the messages over a queue group, or use a pull consumer with small batches.")
	}
}

// hostsOf returns the nodes that have counted the failures, and the hosts of the clients. Both lists are sorted.
func hostsOf(all []*failureSum) (nodes []uint64, hosts []string) {
	for _, t := range all {
		nodes = append(nodes, t.nodes...)
		hosts = append(hosts, t.Client)
	}
	slices.Sort(nodes)
	slices.Sort(hosts)
	return slices.Compact(nodes), hosts
}

// examineClientLinks finds clients with a bad network. It does nothing if found already blames a node's network.
func (s *Snapshot) examineClientLinks(found *Findings, nodes []*Node) {
	if found.has("network-slow", "node-cut-off", "node-flapping") {
		return
	}
	// One outage can cause timeouts in repeatedSteps steps, so only failures over a longer time count.
	breaking := slices.DeleteFunc(sumFailures(nodes, ClientLost, byCause), func(t *failureSum) bool {
		return !t.isOngoing() || len(t.Counts)-t.steps()[0] <= repeatedSteps
	})
	if ids, hosts := hostsOf(breaking); len(ids) > 0 && !found.has("clients-lost") {
		found.addForNodes(levelWarning, "clients-lost", ids,
			"The connections between %s and the clients at %s keep timing out.",
			prose.Nodes(ids), prose.SomeNames(hosts)).
			because("The clients reconnect, but their requests wait each time.").
			do("Check the network of these hosts: outages, its MTU, and a firewall, NAT or load balancer that forgets connections.")
	}
	slow := persistentFailures(nodes, ClientSlow)
	if ids, hosts := hostsOf(slow); len(ids) > 0 {
		found.addForNodes(levelWarning, "client-network-slow",
			ids, "The network between %s and the clients at %s is slow, congested or lossy.",
			prose.Nodes(ids), prose.SomeNames(hosts)).
			because("To %s, %s.", slow[0].Client, slow[0].Words).
			do("Check the route to these hosts, and whether their link is full. See which clients read most:",
				"client", "ls", "--sort", "read-bytes").
			nameBusiest(s.Node(ids[0]))
	}
}

// examineChurn finds clients that keep opening connections.
func (s *Snapshot) examineChurn(found *Findings) {
	all := slices.DeleteFunc(sumFailures(s.Nodes, ShortLived, byCause), func(t *failureSum) bool {
		return !t.isOngoing() || t.countInLast(minQuietTime) < someShortLived
	})
	if len(all) == 0 {
		return
	}
	t := slices.MaxFunc(all, func(a, b *failureSum) int {
		return cmp.Compare(a.countInLast(minQuietTime), b.countInLast(minQuietTime))
	})
	f := found.add(levelWarning, "client-reconnects", "cluster", "The %s has opened and closed %s in 30 seconds.",
		Sender{
			Door: t.Protocol,
			Name: t.Words,
			User: t.User,
			Host: t.Client,
		}, prose.Plural(t.countInLast(minQuietTime), "connection")).
		because("Each one costs round trips and CPU time, and new connections of other clients wait for it.").
		do("Have the application keep one client instead of creating one for each request, or look in its log why it reconnects.")
	if t.countInLast(minQuietTime) < manyShortLived {
		f.Level = levelNote
	}
	if len(all) > 1 {
		f.because("%s the same.", prose.Numbered(len(all)-1, "other client does", "other clients do"))
	}
}

// examineResets finds hosts whose connections keep being reset, unless a failing node or network explains that.
func (s *Snapshot) examineResets(found *Findings) {
	all := slices.DeleteFunc(sumFailures(s.Nodes, ClientReset, byCause), func(t *failureSum) bool {
		return !t.repeats(resetSteps) || time.Duration(t.steps()[resetSteps-1])*FailureStep >= resetPeriod
	})
	ids, hosts := hostsOf(all)
	if len(ids) > 0 && len(found.Unsettling()) == 0 &&
		!found.has("clients-lost", "client-network-slow", "network-slow", "node-flapping") {
		found.addForNodes(levelWarning, "client-reconnects", ids,
			"The connections between %s and the clients at %s keep ending abruptly.",
			prose.Nodes(ids), prose.SomeNames(hosts)).
			because("%s A proxy, firewall or NAT closes them, or the clients crash or time out.", all[0].Words).
			do("Raise the idle timeouts of the devices between them, or have the clients ping more often. Look in the logs of the clients.")
	}
}
