package diagnose

import (
	"slices"
)

// A group commits if a majority of its voters can store records and one of them reaches the others. All findings about
// outages, and CanStop, follow from commitsWithout.

// noNode stands for no node in the parameters that name a node to leave out.
const noNode = 0

// trouble is why a replica does not count for a majority.
type trouble uint8

const (
	troubleNone     trouble = iota
	troubleDown             // its node answers nobody
	troubleUnseen           // its node does not answer the node that was asked, but another one reaches it
	troubleHangs            // its disk hangs
	troubleFull             // its disk is full
	troubleBlank            // it is new, and there is no leader from which it could copy
	troubleDoubt            // it may lack entries that it has acknowledged, and no node that answers can tell it
	troubleCopies           // it is new, or not open yet
	troubleLags             // it lacks records that were committed some seconds ago
	troubleStarting         // its node has not caught up since its start
	troubleStopping         // its node stops
)

// troubleTexts complete a sentence that begins with a node.
var troubleTexts = map[trouble]string{
	troubleDown:     "is down",
	troubleUnseen:   "does not answer",
	troubleHangs:    "has a disk that hangs",
	troubleFull:     "has a full disk",
	troubleDoubt:    "may have lost records that it acknowledged",
	troubleBlank:    "has lost its copy",
	troubleCopies:   "still copies records",
	troubleLags:     "lags",
	troubleStarting: "catches up after its start",
	troubleStopping: "is stopping",
}

// mayCount reports whether a replica with this trouble probably still counts for a majority. CanStop does not rely on it.
func (t trouble) mayCount() bool {
	return t == troubleNone || t == troubleUnseen || t == troubleStarting || t == troubleStopping
}

// catalogEnd is the Replica.End that marks a replica of the catalog. Such a replica takes changes even on a full disk,
// and is too small to lag.
const catalogEnd = ^uint64(0)

// catalog returns the voters of the catalog as a group.
func (s *Snapshot) catalog() *Group {
	g := new(Group)
	for _, n := range s.Nodes {
		if n.Role != "learner" {
			g.Replicas = append(g.Replicas, Replica{Node: n.Id, Votes: true, End: catalogEnd})
		}
	}
	return g
}

func (g *Group) replicaOn(node uint64) *Replica {
	if i := slices.IndexFunc(g.Replicas, func(r Replica) bool { return r.Node == node }); i >= 0 {
		return &g.Replicas[i]
	}
	return nil
}

// troubleOf returns why replica r of group g does not count for a majority, or troubleNone.
func (s *Snapshot) troubleOf(g *Group, r *Replica) trouble {
	switch n := s.Node(r.Node); {
	case n == nil, !n.Reachable && s.reacherOf(n) == nil:
		return troubleDown
	case !n.Reachable:
		return troubleUnseen
	case n.DiskHangs:
		return troubleHangs
	case n.Activity.GetDiskFull() && r.End != catalogEnd:
		return troubleFull
	case g.Leader == 0 && (r.Undecided || len(s.waitsFor(g, r)) > 0):
		return troubleDoubt
	case r.Blank && g.Leader == 0:
		return troubleBlank
	case !r.Votes:
		return troubleCopies
	case r.End < g.Earlier:
		return troubleLags
	case n.Stopping:
		return troubleStopping
	case n.Starting:
		return troubleStarting
	}
	return troubleNone
}

// reacherOf returns a node that answers and hears from n, other than the node that was asked. It returns nil if there
// is none, or if the port of n refuses connections: then n has exited, and the other node has not noticed yet.
func (s *Snapshot) reacherOf(n *Node) *Node {
	for _, other := range s.Nodes {
		if other.Reachable && other.Id != s.Asked && other != n && n.Port != PortRefuses && slices.Contains(other.Hears, n.Id) {
			return other
		}
	}
	return nil
}

// linked reports whether two nodes have connections to each other, as far as they say.
func linked(a, b *Node) bool {
	return (a.Reaches == nil || slices.Contains(a.Reaches, b.Id)) && (b.Reaches == nil || slices.Contains(b.Reaches, a.Id))
}

// voters returns the replicas of which a majority is needed. A joining replica counts only once it votes.
func (g *Group) voters() []Replica {
	return slices.DeleteFunc(slices.Clone(g.Replicas), func(r Replica) bool { return r.Joining && !r.Votes })
}

// commitsWithout reports whether g could commit if the given node stopped; with noNode, none stops. counts says
// which troubles still let a replica count for the majority.
func (s *Snapshot) commitsWithout(g *Group, node uint64, counts func(trouble) bool) bool {
	var good []*Node
	voters := 0
	for i := range g.Replicas {
		r := &g.Replicas[i]
		t := s.troubleOf(g, r)
		// Nobody can ask an unreachable new replica whether it votes already. Before a node stops, assume that it does.
		mayVote := node != noNode && (t == troubleDown || t == troubleUnseen)
		if r.Joining && !r.Votes && !mayVote {
			continue
		}
		voters++
		if r.Node != node && counts(t) {
			good = append(good, s.Node(r.Node))
		}
	}
	// Healthy replicas are not enough. One of them must have links to a majority of the voters, including itself.
	return slices.ContainsFunc(good, func(leader *Node) bool {
		reached := 0
		for _, n := range good {
			if linked(leader, n) {
				reached++
			}
		}
		return reached > voters/2
	})
}

// commits reports whether a group can commit now, if it has a leader.
func (s *Snapshot) commits(g *Group) bool { return s.commitsWithout(g, noNode, trouble.mayCount) }

// canHaveLeader reports whether g could have a leader if the given node stopped; with noNode, none stops. A group with
// a leader serves readers and consumers, even if it has no room for records.
func (s *Snapshot) canHaveLeader(g *Group, node uint64) bool {
	return s.commitsWithout(g, node, func(t trouble) bool {
		return t != troubleDown && t != troubleHangs && t != troubleBlank && t != troubleDoubt
	})
}

// stopped returns the partitions of a stream that cannot commit. It leaves out those whose replicas are only being opened.
func (s *Snapshot) stopped(st *Stream) (numbers []uint32) {
	for i := range st.Groups {
		g := &st.Groups[i]
		opening := g.Leader == 0 && s.commitsWithout(g, noNode, func(t trouble) bool {
			return t.mayCount() || t == troubleCopies
		})
		if !opening && !s.commits(g) {
			numbers = append(numbers, uint32(i))
		}
	}
	return numbers
}

// electing returns the partitions of a stream that could commit, but have no leader.
func (s *Snapshot) electing(st *Stream) (numbers []uint32) {
	stopped := s.stopped(st)
	for i := range st.Groups {
		g := &st.Groups[i]
		// A replica that does not answer the asked node may be the leader.
		unseen := slices.ContainsFunc(g.Replicas, func(r Replica) bool { return s.troubleOf(g, &r) == troubleUnseen })
		_, isStopped := slices.BinarySearch(stopped, uint32(i))
		if g.Leader == 0 && !isStopped && !unseen {
			numbers = append(numbers, uint32(i))
		}
	}
	return numbers
}

// AtRisk counts the partitions that would stop if one more replica failed. It counts only partitions that the asked
// node leads, and leaves out those with too few replicas to survive any failure.
func (s *Snapshot) AtRisk() (partitions int) {
	for _, st := range s.Streams {
		for i := range st.Groups {
			g := &st.Groups[i]
			needed := func(r Replica) bool { return !s.commitsWithout(g, r.Node, trouble.mayCount) }
			if g.Leader == s.Asked && len(g.voters()) >= enoughReplicas && s.commits(g) &&
				slices.ContainsFunc(g.Replicas, needed) {
				partitions++
			}
		}
	}
	return partitions
}

// outage reports whether the catalog or any partition takes no changes.
func (s *Snapshot) outage() bool {
	if s.hasOutage == nil {
		s.hasOutage = new(!s.commits(s.catalog()) ||
			slices.ContainsFunc(slices.Concat(s.Streams, s.Hidden), func(st *Stream) bool {
				return len(s.stopped(st))+len(s.electing(st)) > 0
			}))
	}
	return *s.hasOutage
}

// isolated reports whether no other node replies in any way. It is then more likely that the node that was asked is
// partitioned than that all other machines are off.
func (s *Snapshot) isolated() bool {
	return len(s.Nodes) > 2 && !slices.ContainsFunc(s.Nodes, func(n *Node) bool {
		return n.Id != s.Asked && (n.Reachable || n.Port != PortUnreachable || n.GivenUp)
	})
}
