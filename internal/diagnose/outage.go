package diagnose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// examineCatalog adds what keeps the catalog from taking changes, now or after the next failure.
func (s *Snapshot) examineCatalog(found *Findings) {
	catalog := s.catalog()
	switch {
	case s.isolated():
		found.add(LevelProblem, "no-quorum", fmt.Sprint("node ", s.Asked),
			"Node %d is partitioned, or the other machines are off: it reaches no other node.", s.Asked).unsettling().
			because("Connections to %s get no reply at all, so it has no majority. It cannot tell which side has failed.",
				prose.SomeNames(s.Addresses()[1:])).
			do("Ask another node. If that answers, repair the network of this one:", "why", "--server", s.Addresses()[1]).
			do("If none answers, the cluster has lost its majority. Check the power and the network of those machines, and start their nodes.")
	case s.examineCatalogDoubt(found):
		return // the node may not know who votes
	case !s.commits(catalog):
		found.add(LevelProblem, "no-quorum", "cluster", "Streams cannot be created, changed or deleted.").unsettling().
			because("That needs %d of the %d nodes that vote, but %s.",
				len(catalog.Replicas)/2+1, len(catalog.Replicas), s.causes(noNode, catalog)).
			do("Start or fix these nodes. If their disks are permanently lost, `tidewire cluster recover` lets the cluster continue from one node.")
	}
	givenUp := slices.ContainsFunc(s.Nodes, func(n *Node) bool { return n.GivenUp })
	wantVoters := min(len(s.Nodes)-1+len(s.Nodes)%2, 5) // the largest odd number of nodes, up to 5
	if len(catalog.Replicas) < wantVoters && !givenUp {
		found.add(levelWarning, "few-voters", "cluster", "Only %d of the %d nodes that will vote on streams do so yet.",
			len(catalog.Replicas), wantVoters).unsettling().
			because("The others catch up by themselves.").
			do("Stop no node until they have:", "cluster", "status", "--wait", "5m")
	}
	switch {
	case s.Joined < s.Listed:
		found.add(levelWarning, "nodes-missing", "cluster", "Only %d of the %d nodes of cluster.nodes have joined.",
			s.Joined, s.Listed).unsettling().
			because("New streams wait until they can have their replicas.").
			do("Start the other nodes, or look at their logs.")
	case len(s.Nodes) == 2:
		found.add(levelWarning, "two-nodes", "cluster",
			"The cluster has two nodes, and needs both to take publishes.").unsettling().
			do("Add a third, so that any one may fail.")
	}
}

// causes returns a phrase that says why the groups lack a majority, such as "node 2 is down and node 3 lags". It names
// each node once, with its worst trouble. except is a node that is about to stop and is left out, or noNode.
func (s *Snapshot) causes(except uint64, groups ...*Group) string {
	worst := make(map[uint64]trouble)
	cut := false
	for _, g := range groups {
		// If the group would be stopped even with the replicas that lag, they lag because it is.
		lagIsCause := except != noNode || s.commitsWithout(g, noNode, func(t trouble) bool {
			return t.mayCount() || t == troubleLags
		})
		for _, r := range g.voters() {
			t := s.troubleOf(g, &r)
			switch {
			case r.Node == except, t == troubleNone:
			case except == noNode && t.mayCount(): // only CanStop blames such a replica
			case t == troubleLags && !lagIsCause:
			case worst[r.Node] == troubleNone || t < worst[r.Node]: // a lower value is worse
				worst[r.Node] = t
			}
		}
		cut = cut || s.cutBetween(g, except)
	}
	var all []string
	for _, id := range slices.Sorted(maps.Keys(worst)) {
		all = append(all, fmt.Sprintf("node %d %s", id, troubleTexts[worst[id]]))
	}
	if cut {
		all = append(all, "some of the nodes do not reach each other")
	}
	if last := len(all) - 1; last > 0 {
		return strings.Join(all[:last], ", ") + " and " + all[last]
	}
	return strings.Join(all, "")
}

// cutBetween reports whether two nodes of a group answer, and have no connection to each other.
func (s *Snapshot) cutBetween(g *Group, except uint64) bool {
	up := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool {
		return !n.Reachable || n.Id == except || g.replicaOn(n.Id) == nil
	})
	return slices.ContainsFunc(up, func(a *Node) bool {
		return slices.ContainsFunc(up, func(b *Node) bool { return !linked(a, b) })
	})
}

// groups returns some partitions of a stream.
func (st *Stream) groups(numbers []uint32) (all []*Group) {
	for _, number := range numbers {
		all = append(all, &st.Groups[number])
	}
	return all
}

// adviseRepair adds the remedies for groups that cannot commit.
func (s *Snapshot) adviseRepair(f *Finding, streams []*Stream, groups []*Group) *Finding {
	// Starting nodes cannot help a group in which half of the voters have lost their data.
	canResume := func(g *Group) bool {
		blank := slices.DeleteFunc(g.voters(), func(r Replica) bool {
			return s.troubleOf(g, &r) != troubleBlank && !r.Undecided
		})
		return 2*len(blank) < len(g.voters())
	}
	if slices.ContainsFunc(groups, canResume) {
		f.do("Start or fix these nodes; their own findings say how. Publishing then resumes by itself.")
	}
	s.explainDoubts(f, groups)
	s.adviseRecovery(f, streams)
	return f
}

const electsAlone = "Enough replicas answer, and usually elect one within seconds. If they do not, their logs say why."

func (s *Snapshot) adviseElection(f *Finding) *Finding {
	if s.examineCatalogDoubt(new(Findings)) {
		return f.because("A node that has restarted takes part in no election until the catalog has a leader.").
			do("First end the wait of the catalog, as the finding about the cluster says:", "cluster", "status")
	}
	return f.because(electsAlone).do("Wait for the election:", "cluster", "status", "--wait", "30s")
}

// firstElection is how long a new stream may have no leaders.
const firstElection = 3 * time.Second

// examineOutages adds one finding for all streams with partitions that cannot commit, and one for all that wait for an
// election.
func (s *Snapshot) examineOutages(found *Findings, streams []*Stream) {
	if s.isolated() {
		return
	}
	var stopped, electing []string // names of streams
	var few []string               // phrases about the stopped streams with fewer than three replicas
	var groups []*Group            // the stopped partitions
	allJustAdded := true           // all partitions without a leader are new ones of working streams
	for _, st := range streams {
		if numbers := s.stopped(st); len(numbers) > 0 {
			stopped = append(stopped, st.Name)
			groups = append(groups, st.groups(numbers)...)
			if st.Replicas < 3 {
				few = append(few, st.Name+" has "+prose.Plural(st.Replicas, "replica"))
			}
		}
		if len(s.electing(st)) > 0 && s.Now.Sub(st.CreateTime.AsTime()).Abs() >= firstElection {
			electing = append(electing, st.Name)
			allJustAdded = allJustAdded && s.onlyAddedElect(st)
		}
	}
	if len(stopped) > 0 {
		f := found.add(LevelProblem, "streams-stopped", "cluster", "Some partitions take no publishes. Streams: %s.",
			prose.SomeNames(stopped)).unsettling().
			because("A record needs a majority of its replicas, but %s.", s.causes(noNode, groups...))
		s.adviseRepair(f, streams, groups).Streams = stopped
		if len(few) > 0 && len(s.Nodes) >= 3 && s.commits(s.catalog()) {
			f.because("With fewer than three replicas, a partition stops if one fails: %s.", prose.SomeNames(few)).
				do("When they work again, give these streams three replicas.")
		}
	}
	if len(electing) > 0 {
		f := found.add(LevelProblem, "streams-electing", "cluster",
			"Some partitions have no leader yet, so publishes and consumers wait. Streams: %s.",
			prose.SomeNames(electing)).unsettling()
		s.adviseElection(f).Streams = electing
		if allJustAdded {
			f.after(firstElection)
		}
	}
}

// onlyAddedElect reports whether the partitions without a leader seem to have just been added to a working stream.
func (s *Snapshot) onlyAddedElect(st *Stream) bool {
	isOld := func(g *Group) bool { return !g.New }
	disturbed := func(n *Node) bool {
		justRestarted := len(n.Restarts) > 0 && n.Restarts[0].Ago < minQuietTime
		return !n.Reachable || n.Stopping || n.lostPeerAround(0) || justRestarted
	}
	return st.Groups[0].Leader != 0 &&
		!slices.ContainsFunc(st.groups(s.electing(st)), isOld) &&
		!slices.ContainsFunc(s.nodesOf(st), disturbed)
}

// examinePartitions reports the partitions of one stream that cannot commit or have no leader. It runs if the user asks
// about that stream.
func (s *Snapshot) examinePartitions(found *Findings, st *Stream) {
	if stopped := s.stopped(st); len(stopped) > 0 && !s.isolated() {
		f := found.add(LevelProblem, "stream-stopped", st.About(), "Stream %s takes no publishes in %s.",
			st.Name, partitionNames(stopped))
		if causes := s.causes(noNode, st.groups(stopped)...); st.Replicas == 1 {
			f.because("Each partition has only one replica, and %s.", causes)
		} else {
			f.because("A record needs %d of the %d replicas, but %s.", st.Replicas/2+1, st.Replicas, causes)
		}
		s.adviseRepair(f, []*Stream{st}, st.groups(stopped)).
			do("See where the replicas are:", "stream", "show", operand(st.Name))
	}
	if electing := s.electing(st); len(electing) > 0 {
		f := found.add(LevelProblem, "stream-electing", st.About(),
			"Stream %s has no leader for %s yet, so publishes and consumers wait.", st.Name, partitionNames(electing))
		s.adviseElection(f)
	}
}

func partitionNames(numbers []uint32) string {
	names := make([]string, len(numbers))
	for i, number := range numbers {
		names[i] = strconv.Itoa(int(number))
	}
	if len(names) == 1 {
		return "partition " + names[0]
	}
	return "partitions " + prose.SomeNames(names)
}
