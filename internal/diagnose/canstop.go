package diagnose

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// enoughReplicas is how many replicas a group needs to commit without any one of them.
const enoughReplicas = 3

// Verdict says whether a node can stop, as --json prints it.
type Verdict struct {
	Node     uint64   `json:"node" doc:"number of the node"`
	OK       bool     `json:"ok" doc:"the node can stop"`
	Lasting  bool     `json:"lasting" doc:"the answer stays no until somebody adds replicas or nodes"`
	Findings Findings `json:"findings" doc:"what would stop, followed by the troubles of other nodes that are the cause"`
}

// CanStop reports whether all partitions and the catalog could still commit if node n stopped. With allowFew, it
// accepts an outage of the groups that have too few replicas to survive the loss of any node.
func (s *Snapshot) CanStop(n *Node, allowFew bool) *Verdict {
	var needed []*Stream // streams with enough replicas that still need n
	var few []*Stream    // streams that need n because they have too few replicas
	var groups []*Group  // the groups of needed, and perhaps the catalog
	for _, st := range slices.Concat(s.Streams, s.Hidden) {
		var needing []*Group // the partitions of st that need n
		for i := range st.Groups {
			if s.needs(&st.Groups[i], n) {
				needing = append(needing, &st.Groups[i])
			}
		}
		switch {
		case len(needing) == 0:
		case st.Replicas < enoughReplicas:
			few = append(few, st)
		default:
			needed = append(needed, st)
			groups = append(groups, needing...)
		}
	}
	catalog := s.catalog()
	catalogNeeds := s.needs(catalog, n)
	fewNodes := catalogNeeds && len(s.Nodes) < enoughReplicas
	if catalogNeeds && !fewNodes {
		groups = append(groups, catalog)
	}

	v := &Verdict{Node: n.Id, Lasting: !allowFew && (fewNodes || len(few) > 0), Findings: Findings{}}
	v.OK = !v.Lasting && len(groups) == 0
	if fewNodes || len(few) > 0 {
		s.explainFew(&v.Findings, n, few, fewNodes, allowFew)
	}
	if len(groups) > 0 {
		s.explainNeeded(&v.Findings, n, needed, groups)
	}
	if v.OK {
		s.explainSickOthers(&v.Findings, n)
	}
	v.Findings = v.Findings.sorted(n.About())
	return v
}

// CatchUpTime is the lag that CanStop accepts of a replica. Publishers wait that long for it after the stop.
const CatchUpTime = time.Second

// RequireCommitted counts a replica as lagging unless it has all records that were committed in an earlier snapshot.
func (s *Snapshot) RequireCommitted(earlier *Snapshot) {
	high := make(map[uint64]uint64)
	for _, st := range slices.Concat(earlier.Streams, earlier.Hidden) {
		for _, g := range st.Groups {
			high[g.ID] = g.High
		}
	}
	for _, st := range slices.Concat(s.Streams, s.Hidden) {
		for i := range st.Groups {
			g := &st.Groups[i]
			g.Earlier = max(g.Earlier, high[g.ID])
		}
	}
}

// needs reports whether stopping node n would harm group g. A node whose replica cannot store records may stop, so that
// an operator can repair it, unless the group would then have no leader for its readers.
func (s *Snapshot) needs(g *Group, n *Node) bool {
	r := g.replicaOn(n.Id)
	if r == nil {
		return false
	}
	learner := r.Joining && !r.Votes && n.Reachable
	healthy := func(t trouble) bool { return t == troubleNone }
	if learner || s.commitsWithout(g, n.Id, healthy) {
		return false
	}
	switch s.troubleOf(g, r) {
	case troubleDown: // n is needed only if it may be running, and the node that was asked may be the partitioned one
		return n.Port != PortRefuses && !s.commits(s.catalog())
	case troubleHangs:
		// The replica stores nothing, so its stop takes nothing from the group.
		return false
	case troubleFull:
		// The replica takes no records, but it still votes in elections.
		return s.canHaveLeader(g, noNode) && !s.canHaveLeader(g, n.Id)
	}
	return true
}

// streamNames lists streams, and only counts those that the user may not see.
func (s *Snapshot) streamNames(streams []*Stream) (text string, names []string) {
	for _, st := range streams {
		if s.Named[st.Name] != nil {
			names = append(names, st.Name)
		}
	}
	text = prose.SomeNames(names)
	if hidden := len(streams) - len(names); hidden > 0 {
		if text != "" {
			text += ", and "
		}
		text += prose.Count(hidden) + " that you may not see"
	}
	return text, names
}

// explainFew adds a finding for the streams, or the catalog, that have too few replicas to survive the stop of n.
func (s *Snapshot) explainFew(found *Findings, n *Node, few []*Stream, fewNodes, allowed bool) {
	level := LevelProblem
	if allowed {
		level = levelNote
	}
	var f *Finding
	if text, names := s.streamNames(few); len(few) > 0 {
		f = found.add(level, "few-replicas", n.About(),
			"These streams take no publishes in some partitions while node %d is stopped: %s.", n.Id, text).
			because("They have fewer than %d replicas.", enoughReplicas)
		f.Streams = names
	} else {
		f = found.add(level, "few-replicas", n.About(),
			"Streams cannot be created, changed or deleted while node %d is stopped.", n.Id)
	}
	canGrow := func(name string) bool { return len(s.stopped(s.Named[name])) == 0 } // a stopped stream cannot
	if len(s.Nodes) < enoughReplicas {
		f.because("The cluster has only %s.", prose.Plural(len(s.Nodes), "node")).
			do("To stop any one node without harm, run three.")
	} else if i := slices.IndexFunc(f.Streams, canGrow); i >= 0 {
		f.do("Give each of them more replicas:", "stream", "edit", operand(f.Streams[i]), "--replicas", enoughReplicas)
	} else if len(f.Streams) > 0 {
		f.do("They are already unavailable. See why:", "why")
	}
	if !allowed {
		f.do("If that outage is acceptable:", "cluster", "can-stop", n.Id, "--allow-few-replicas")
	}
}

// explainSickOthers warns of the other nodes that are sick. They still commit, so they do not keep n from stopping.
func (s *Snapshot) explainSickOthers(found *Findings, n *Node) {
	for _, other := range s.Nodes {
		if other == n || !other.Reachable {
			continue
		}
		if f := s.examineSickness(found, other); f != nil {
			f.because("While node %d is stopped, acks may have to wait for it.", n.Id)
		}
	}
}

// explainNeeded adds a finding for the groups that need n because other nodes have problems. It also adds the findings
// about these problems.
func (s *Snapshot) explainNeeded(found *Findings, n *Node, streams []*Stream, groups []*Group) {
	var f *Finding
	if text, names := s.streamNames(streams); len(streams) > 0 {
		f = found.add(LevelProblem, "node-needed", n.About(),
			"Without node %d, these streams would take no publishes in some partitions: %s.", n.Id, text)
		f.Streams = names
	} else {
		f = found.add(LevelProblem, "node-needed", n.About(),
			"Without node %d, streams could not be created, changed or deleted.", n.Id)
	}
	advice := "Wait until they have:"
	if causes := s.causes(n.Id, groups...); causes != "" {
		f.because("A majority of the replicas is needed, but %s.", causes)
		advice = "Fix the other nodes if they need it, and wait:"
	} else {
		f.because("New replicas have not caught up yet.")
	}
	f.do(advice, "cluster", "can-stop", n.Id, "--wait", "10m")
	for _, other := range s.examine(Target{}).Findings.Unsettling() {
		aboutOtherNode := other.About != n.About()
		aboutNetwork := other.Kind == "no-quorum" || other.Kind == "node-cut-off"
		if other.About != "cluster" && (aboutOtherNode || aboutNetwork) && other.Kind != "certificate-expires" {
			*found = append(*found, other)
		}
	}
}
