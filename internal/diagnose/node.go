package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

var nodeChecks = []string{
	"nodes: they answer, have all records, and lead a fair share of the partitions",
	"disks: free space, when they are full, and how long syncs take",
}

// About is the name by which findings refer to the node.
func (n *Node) About() string { return fmt.Sprintf("node %d", n.Id) }

// describe says what the node does at present.
func (n *Node) describe() string {
	if !n.Reachable {
		return n.Address + " does not answer"
	}
	text := fmt.Sprintf("%s leads %s of its %s", n.Address, prose.Count(n.Leads), prose.Plural(n.Partitions, "partition"))
	if a := n.Activity; a != nil {
		text += fmt.Sprintf(", stores %s/s", prose.Size(uint64(a.StoredBytes)))
		if a.Sync != nil {
			text += ", syncs in " + prose.Span(a.Sync.AsDuration())
		}
	}
	if n.Disk != nil {
		text += fmt.Sprintf(", and has %s free", prose.Size(n.Disk.FreeBytes))
	}
	return text
}

// examineNode adds what is wrong with a node.
func (s *Snapshot) examineNode(found *Findings, n *Node) {
	s.examineAutopilot(found, n)
	if !n.Reachable {
		s.examineSilence(found, n)
		return
	}
	s.examineLinks(found, n)
	s.examineLag(found, n)
	s.examineCertificates(found, n)
	s.examineExternal(found, n)
	s.examineDrain(found, n)
	s.examineLeads(found, n)
	if n.Activity == nil {
		found.add(levelNote, "node-unmeasured", n.About(),
			"Node %d did not say what it does, so its disk and its readers were not checked.", n.Id).
			mergeable(n, "", "The disks and the readers of %s were not checked.").
			because("It has answered only some of the questions.").
			do("Run the command again.")
		return
	}
	s.examineSickness(found, n)
	examineResources(found, n)
	s.examineReach(found, n)
	before := len(*found)
	s.examineDelays(found, n)
	s.examineSpeed(found, n)
	if len(*found) > before {
		(*found)[before].nameBusiest(n)
	}
	s.examineSpace(found, n)
	s.examineDeleting(found, n)
}

// examineSilence adds the finding for a node that does not answer, with the most likely cause.
func (s *Snapshot) examineSilence(found *Findings, n *Node) {
	if s.isolated() {
		return // examineCatalog says it once
	}
	if s.examineStalls(found, n) {
		return
	}
	if other := s.reacherOf(n); other != nil {
		found.add(LevelProblem, "node-cut-off", n.About(),
			"Node %d at %s does not answer node %d, but node %d reaches it.",
			n.Id, n.Address, s.Asked, other.Id).unsettling().
			because("The network between the two is cut, or the node is too busy to answer. Its disk and its replicas were not checked.").
			do(fmt.Sprintf("Check routes and firewalls between the machines of node %d and node %d, in both directions.",
				s.Asked, n.Id))
		return
	}
	heard := "has not answered yet"
	if n.HeardTime != nil {
		heard = "has not answered for " + prose.Roughly(max(s.Now.Sub(n.HeardTime.AsTime()), 0))
	}
	if n.GivenUp {
		found.add(LevelProblem, "node-down", n.About(), "Node %d at %s was abandoned when the cluster was recovered.",
			n.Id, n.Address).unsettling().
			because("Until it is replaced, its partitions get no new copies.").
			do(fmt.Sprintf("Start a new node with an empty directory and --replace %d.", n.Id)).
			do("Or lower the replicas of any stream that needs all nodes, and remove it:", "cluster", "remove", n.Id)
		return
	}
	f := found.add(LevelProblem, "node-down", n.About(), "Node %d at %s %s.", n.Id, n.Address, heard).unsettling()
	failed := s.lastExitError(n)
	emptyJoins := s.peerFailures(JoinsAsNew, n)
	wasHeard := n.HeardTime != nil
	silentFor := s.Now.Sub(n.HeardTime.AsTime())
	switch {
	case emptyJoins.Total > 0 && wasHeard && emptyJoins.Ago < silentFor:
		f.because("A node with an empty data directory has asked to join from its address, last %s ago.",
			prose.Roughly(emptyJoins.Ago)).
			do("Stop that process, check that its data volume is mounted and that --data is right, and start it again.")
	case failed != nil && wasHeard && failed.Ago < silentFor+FailureStep: // it has not run since that exit
		f.because("It does not run: it has exited with %s, %s.", failed.Reason, failed.Words).
			do("Fix that, and start it again. Its log has the details:", "explain", failed.Reason)
	case n.DialError != "" && !n.Revoked:
		f.because("Node %d cannot connect to it: %s.", s.Asked, n.DialError).
			do("Correct its DNS name, certificate or cluster secret.")
	case n.Revoked:
		f.because("Its certificate is revoked, so the other nodes refuse it.").
			do("Give it a certificate with a new key, from `tidewire cert node`, and start it.")
	case n.Port == PortRefuses:
		f.because("It does not run: its machine refuses connections to its port.").
			do("Start it again. If it has exited by itself, its log says why.")
	case n.Port == PortAccepts:
		f.because("Its process hangs: the port accepts connections, and nothing follows. A node whose certificate or secret is refused looks the same.").
			do("Look at its log, and restart it.")
	default:
		f.because("It is partitioned from the other nodes, or its machine is off: connections to it get no reply at all.").
			do("Repair the network to its machine, or start the machine and the node.").
			do("If it answers you, only the network between the nodes is cut:", "why", "--server", n.Address)
	}
	if lost := s.peerFailures(LinkLost, n); lost.isOngoing() {
		f.because("It keeps coming back and failing again: its connections have broken repeatedly %s.", lost.describePeriod())
	}
	s.explainWeakened(f, n)
	switch {
	case !s.commits(s.catalog()): // without a majority, no node can be replaced or removed
	case n.Removing:
		f.because("It is leaving the cluster, so its replicas are copied from other nodes.")
	case n.Revoked:
		f.do("Or lower the replicas of any stream that needs all nodes, and remove it:", "cluster", "remove", n.Id)
	case n.Drained:
		f.do("It is drained. When it runs again after the maintenance:", "cluster", "undrain", n.Id)
	default:
		f.do(fmt.Sprintf("If its disk is lost, start a new node with an empty directory and --replace %d.", n.Id))
	}
}

// explainWeakened names the streams that continue without the replicas on n, and those of which n has the only copy.
func (s *Snapshot) explainWeakened(f *Finding, n *Node) {
	var weakened, onlyCopy []string
	for _, st := range s.Streams {
		if !slices.Contains(st.Activity.Nodes, n.Id) {
			continue
		}
		if len(s.stopped(st)) == 0 {
			weakened = append(weakened, st.Name)
		} else if st.Replicas == 1 {
			onlyCopy = append(onlyCopy, st.Name)
		}
	}
	if len(onlyCopy) > 0 {
		f.because("Its disk has the only copy of partitions of %s, so replacing it loses their records.",
			prose.SomeNames(onlyCopy))
	}
	if len(weakened) > 0 {
		f.because("These streams continue with fewer replicas: %s.", prose.SomeNames(weakened))
	}
}

// examineLinks finds a node that answers, but has no connection to another node that answers. Of each such pair, it
// blames the node that is partitioned from more nodes, or in a tie the one with the higher ID.
func (s *Snapshot) examineLinks(found *Findings, n *Node) {
	var names []string
	gracePeriod := linkGrace
	cut := s.cutFrom(n)
	for _, other := range cut {
		blamed := cmp.Or(cmp.Compare(len(cut), len(s.cutFrom(other))), cmp.Compare(n.Id, other.Id)) > 0
		if blamed {
			names = append(names, other.About())
			if !n.Starting && !other.Starting && !n.Stopping && !other.Stopping {
				gracePeriod = 0
			}
		}
	}
	if len(names) > 0 {
		found.add(LevelProblem, "node-cut-off", n.About(), "Node %d is partitioned from %s.",
			n.Id, prose.SomeNames(names)).unsettling().after(gracePeriod).
			because("All of them run, but a replica gets no records from a leader that it does not reach. " +
				"Core NATS messages between them are lost.").
			do("Check routes and firewalls between their machines, in both directions.")
	}
}

// cutFrom returns the nodes that answer, but have no connection to n.
func (s *Snapshot) cutFrom(n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(other *Node) bool {
		return other == n || !other.Reachable || linked(n, other)
	})
}

// isPartitioned reports whether a node runs, and has no link to another one that does.
func (s *Snapshot) isPartitioned(n *Node) bool {
	if !n.Reachable {
		return s.reacherOf(n) != nil
	}
	return len(s.cutFrom(n)) > 0
}

// examineLag finds a node whose replicas lack records, unless another trouble of the node explains that.
func (s *Snapshot) examineLag(found *Findings, n *Node) {
	held := 0
	copying := 0
	behind := 0
	for _, st := range s.Streams {
		for i := range st.Groups {
			g := &st.Groups[i]
			if r := g.replicaOn(n.Id); r != nil && !r.Joining {
				held++
				switch leader := s.Node(g.Leader); {
				case leader == nil || !linked(n, leader): // another finding says why it gets no records
				case s.troubleOf(g, r) == troubleCopies:
					copying++
				case s.troubleOf(g, r) == troubleLags:
					behind++
				}
			}
		}
	}
	var f *Finding
	switch {
	case copying > 0:
		f = found.add(levelWarning, "node-behind", n.About(), "Node %d still copies %d of its %d partitions.",
			n.Id, copying, held)
	case behind > 0:
		f = found.add(levelWarning, "node-behind", n.About(), "Node %d lags in %d of its %d partitions: it lacks %s.",
			n.Id, behind, held, prose.Plural(n.Lag, "record"))
	default:
		return
	}
	f.mergeable(n, "", "The replicas on %s lag behind their leaders.").
		unsettling().
		because("It catches up by itself, unless its disk or its network is slower than the publishers.").
		do("Stop no other node until it has caught up:", "cluster", "status", "--wait", "1h")
}

// examineCertificates finds a certificate that should have been renewed by now.
func (s *Snapshot) examineCertificates(found *Findings, n *Node) {
	for _, c := range n.Certificates {
		left := c.Ends.Sub(s.Now)
		if !c.Due(s.Now) {
			continue
		}
		whose := "A certificate of " + n.About()
		about := n.About()
		date := c.date()
		if c.CA {
			whose = "The certificate of the CA"
			about = "cluster"
		}
		level := levelWarning
		what := whose + " expires on " + date + "."
		why := "After that, no client and no other node can connect."
		if left <= 0 {
			level = LevelProblem
			what = whose + " expired on " + date + "."
			why = "No client and no other node can connect."
		}
		if slices.ContainsFunc(*found, func(f Finding) bool { return f.What == what }) {
			continue // the nodes share the CA
		}
		f := found.add(level, "certificate-expires", about, "%s", what).unsettling().because("%s", why)
		if c.CA {
			f.do("Give the cluster a new CA, as docs/guides/certificates.md describes.")
		} else {
			f.mergeable(n, c.Ends.UTC().Format(time.DateOnly),
				strings.Replace(what, whose, "A certificate of each of %s", 1)).
				do("Renew it with `tidewire cert renew` where ca.key is, or with its issuer. Then copy the new file to the certificates of the node.")
		}
	}
}

// examineExternal finds a node that outside clients cannot address, although they can address others.
func (s *Snapshot) examineExternal(found *Findings, n *Node) {
	for _, other := range s.Nodes {
		var what string
		switch {
		case other.ExternalAddress == "" || !other.Reachable:
			continue
		case n.ExternalAddress == "":
			what = "Node %d has no external address, but node %d has one."
		case n.ExternalAddress == other.ExternalAddress && other.Id < n.Id:
			what = "Node %d has the same external address as node %d."
		default:
			continue
		}
		found.add(levelWarning, "external-address", n.About(), what, n.Id, other.Id).
			mergeable(n, what, "The external addresses of %s are missing or not unique.").
			because("Outside clients may not reach the partitions that it leads.").
			do("Set advertise-external to an address that leads only to this node, and restart the node.")
		return
	}
}

// examineDrain finds a drained node that still has to lead.
func (s *Snapshot) examineDrain(found *Findings, n *Node) {
	if len(n.MustLead) == 0 {
		return
	}
	f := found.add(levelWarning, "drain-waits", n.About(),
		"Node %d is drained and still leads %s that no other node can take.",
		n.Id, prose.Plural(len(n.MustLead), "partition")).unsettling()
	if i := slices.IndexFunc(n.MustLead, func(m MustLead) bool { return s.Named[m.Stream] != nil }); i >= 0 {
		f.because("For example, stream %s, partition %d: %s.",
			n.MustLead[i].Stream, n.MustLead[i].Partition, n.MustLead[i].Reason)
	}
	f.do("Do not stop it before this says that you can:", "cluster", "can-stop", n.Id)
}

// examineLeads finds a node that leads nothing, or much more than its share.
func (s *Snapshot) examineLeads(found *Findings, n *Node) {
	if n.Drained && !n.Removing && len(n.MustLead) == 0 {
		found.add(levelNote, "node-drained", n.About(),
			"Node %d is drained, so it leads nothing and gets no new replicas.", n.Id).
			do("When its maintenance is over:", "cluster", "undrain", n.Id)
	}
	if slices.ContainsFunc(s.Nodes, s.isPartitioned) { // the nodes with all links lead more on purpose
		return
	}
	leads := 0   // partitions
	leaders := 0 // nodes that may lead
	for _, other := range s.Nodes {
		if other.Reachable && other.mayLead() && !other.Removing {
			leads += int(other.Leads)
			leaders++
		}
	}
	if leaders > 1 && int(n.Leads) > leads*3/(2*leaders)+2 { // clearly more than 1.5 times an even share
		found.add(levelNote, "node-leads-much", n.About(), "Node %d leads %s of %s.",
			n.Id, prose.Count(n.Leads), prose.Plural(leads, "partition")).
			because("A leader takes all publishes of its partitions, and serves their consumers.").
			do("Spread the work:", "cluster", "rebalance")
	}
}
