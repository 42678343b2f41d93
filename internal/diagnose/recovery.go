package diagnose

import (
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Loss is a range of offsets [Start, End) of a partition whose records are lost. It is reported until an operator
// dismisses it.
type Loss struct {
	Start, End uint64
	Cause      string // a catalog.LossCause
	Partly     bool   // some of the records are good
}

// recoveryCauses explain the losses after which a partition has skipped offsets.
var recoveryCauses = map[string]string{
	"partition-recovery": "An operator has recovered the partition from one replica.",
	"cluster-recovery":   "An operator has recovered the cluster from one node.",
	"replaced-disk":      "The disk with the only replica was replaced.",
	"source-recovery":    "The partition was restored from a backup that has this loss.",
}

// mostNamed is how many losses of a stream get a finding of their own, and how many streams get a command for their
// recovery.
const mostNamed = 5

// examineLosses reports the known losses of a stream. They do not unsettle the cluster, because waiting does not help.
func (s *Snapshot) examineLosses(found *Findings, st *Stream) {
	count := 0
	for number := range st.Groups {
		for _, l := range st.Groups[number].Losses {
			if s.damageShows(st, number, l) {
				continue
			}
			count++
			if count <= mostNamed {
				describeLoss(found, st, number, l).adviseDismissal(st.Name, number)
			}
		}
	}
	if count > mostNamed {
		found.add(LevelProblem, "records-lost", st.About(), "Stream %s has %s.", st.Name,
			prose.Numbered(count-mostNamed, "more loss", "more losses")).
			do("List them:", "partition", "losses", operand(st.Name))
	}
}

func describeLoss(found *Findings, st *Stream, number int, l Loss) *Finding {
	if cause := recoveryCauses[l.Cause]; cause != "" {
		return found.add(LevelProblem, "records-lost", st.About(),
			"Stream %s, partition %d, has lost any records that it had from offset %d on.",
			st.Name, number, l.Start).
			because("%s It continues at offset %d. Readers get DATA_LOSS at the offsets between, and Kafka readers wait there.",
				cause, l.End)
	}
	which := "the records"
	cause := "They were corrupt, and no node had a good copy."
	if l.Cause == "source-corruption" {
		cause = "They were corrupt, so the restored backup lacks them. Readers get DATA_LOSS there, and Kafka readers wait."
	}
	if l.Partly {
		which = "some records"
	}
	return found.add(LevelProblem, "records-lost", st.About(), "Stream %s, partition %d, has lost %s at offsets %d to %d.",
		st.Name, number, which, l.Start, l.End-1).
		because("%s", cause)
}

func (f *Finding) adviseDismissal(stream string, partition int) {
	f.do("A backup may have the records. When the applications have dealt with the loss:",
		"partition", "dismiss", operand(stream), partition)
}

// damageShows reports whether examineDamage has a finding for the same loss.
func (s *Snapshot) damageShows(st *Stream, partition int, l Loss) bool {
	same := Damage{Stream: st.Name, Partition: partition, Start: l.Start, End: l.End, Repair: RepairLost}
	return slices.ContainsFunc(s.Nodes, func(n *Node) bool { return slices.Contains(n.Damaged, same) })
}

// knowsLoss reports whether the catalog has a loss for the damage, so that an operator can dismiss it.
func (s *Snapshot) knowsLoss(d Damage) bool {
	groups := s.Named[d.Stream].Groups
	return d.Partition < len(groups) &&
		slices.ContainsFunc(groups[d.Partition].Losses, func(l Loss) bool { return l.Start <= d.Start && d.End <= l.End })
}

// examineRecovered reports the partitions of a stream that lack replicas because of a recovery.
func examineRecovered(found *Findings, st *Stream) {
	var numbers []uint32
	for i := range st.Groups {
		if node := st.Groups[i].Survivor; node != 0 {
			found.add(levelWarning, "stream-recovering", st.About(),
				"Stream %s, partition %d, waits until node %d has recovered it.", st.Name, i, node).
				unsettling().
				because("That takes seconds if the node runs.").
				do("Start it if it is down. See its state:", "why", "node", node).
				do("If that node is lost too:", "partition", "recover", operand(st.Name), i)
		} else if st.Groups[i].Recovering {
			numbers = append(numbers, uint32(i))
		}
	}
	if len(numbers) > 0 {
		found.add(levelWarning, "stream-recovering", st.About(),
			"Stream %s has only one copy of %s, because of a recovery.", st.Name, partitionNames(numbers)).
			unsettling().
			because("It gets its replicas back by itself when %s can take one.", prose.Plural(st.Replicas, "node")).
			do("Replace the nodes that are lost. See which ones:", "cluster", "status").
			do("Or lower the number of replicas:", "stream", "edit", operand(st.Name), "--replicas", "N")
	}
}

// waitsFor returns the nodes that keep a replica in doubt from taking part in its group: it needs their answer, but
// they are down or have lost their copy. A replica is in doubt if it may lack entries that it has acknowledged.
func (s *Snapshot) waitsFor(g *Group, r *Replica) (ids []uint64) {
	for _, id := range r.Unheard {
		if n := s.Node(id); n == nil || !n.Reachable {
			ids = append(ids, id)
		}
	}
	for _, other := range g.voters() {
		if r.Doubt && other.Blank {
			ids = append(ids, other.Node)
		}
	}
	return ids
}

// explainDoubts says for which nodes the replicas in doubt wait.
func (s *Snapshot) explainDoubts(f *Finding, groups []*Group) {
	var ids []uint64
	undecided := false
	for _, g := range groups {
		for _, r := range g.Replicas {
			ids = append(ids, s.waitsFor(g, &r)...)
			undecided = undecided || r.Undecided
		}
	}
	slices.Sort(ids)
	if len(ids) > 0 {
		f.because("The replicas wait for %s, which may have the only good copy.", prose.Nodes(slices.Compact(ids)))
	} else if undecided {
		f.because("All replicas have answered, and it is still unknown what the corrupt entries were. If that lasts, recover the partition.")
	}
}

// adviseRecovery names the command for the partitions that can elect no leader, but have a replica that answers.
func (s *Snapshot) adviseRecovery(f *Finding, streams []*Stream) {
	if slices.ContainsFunc(streams, func(st *Stream) bool { return slices.ContainsFunc(st.Groups, s.oneOfTwoDown) }) {
		f.do("If one of two replicas is lost for good, replace or remove its node first: an intact survivor then continues without a loss.")
	}
	if len(f.Do) == 0 {
		f.do("Keep the data directories of all nodes, because one may have the only good copy.")
	}
	text := "If the missing replicas are lost for good, continue without them. This first shows which records may be lost:"
	named := 0
	for _, st := range streams {
		var numbers []any
		for _, number := range s.stopped(st) {
			if s.recoverable(&st.Groups[number]) {
				numbers = append(numbers, number)
			}
		}
		if len(numbers) > 0 && named < mostNamed {
			f.do(text, append([]any{"partition", "recover", operand(st.Name)}, numbers...)...)
			text = "Likewise:"
			named++
		}
	}
}

func (s *Snapshot) oneOfTwoDown(g Group) bool {
	down := func(r Replica) bool { return s.troubleOf(&g, &r) == troubleDown }
	return len(g.Replicas) == 2 && slices.ContainsFunc(g.Replicas, down) && s.recoverable(&g)
}

// recoverable reports whether `partition recover` can help: at least half of the voters are down, empty or in doubt, at
// least one answers, and the catalog takes changes.
func (s *Snapshot) recoverable(g *Group) bool {
	voters := g.voters()
	missing := 0
	down := 0
	for _, r := range voters {
		switch s.troubleOf(g, &r) {
		case troubleDown:
			down++
		case troubleBlank, troubleDoubt:
			missing++
		}
	}
	return 2*(missing+down) >= len(voters) && down < len(voters) && s.commits(s.catalog())
}

// examineCatalogDoubt adds a finding if the catalog has no leader because a replica in doubt waits for another node
// (see waitsFor). It reports whether it has added one.
func (s *Snapshot) examineCatalogDoubt(found *Findings) bool {
	if slices.ContainsFunc(s.Nodes, func(n *Node) bool { return n.Role == "leader" && n.Reachable }) {
		return false
	}
	for _, n := range s.Nodes {
		if ids := s.waitsFor(new(Group), &Replica{Unheard: n.CatalogUnheard}); len(ids) > 0 {
			found.add(LevelProblem, "no-quorum", "cluster",
				"Streams cannot be created, changed or deleted, and nodes cannot finish their start.").unsettling().
				because("Node %d may have lost changes of the catalog that it acknowledged. It waits for %s, which may have the only good copy.",
					n.Id, prose.Nodes(ids)).
				do("Start or fix " + prose.Nodes(ids) + ". If that is impossible, `tidewire cluster recover` lets the cluster continue from one node.")
			return true
		}
	}
	return false
}
