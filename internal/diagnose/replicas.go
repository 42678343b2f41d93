package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// mostAdvised is the largest number of streams for which a finding suggests a command.
	mostAdvised = 5
	// copyGrace is how long new replicas may get no records before the move counts as stuck.
	copyGrace = 10 * time.Minute
)

// examineReplication finds streams with one replica in a cluster that has room for three. That is probably intended,
// unless they are older than the third node.
func (s *Snapshot) examineReplication(found *Findings, streams []*Stream) {
	staying := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return n.Removing || n.GivenUp })
	if len(staying) < enoughReplicas || s.outage() { // a stream that has stopped cannot be copied
		return
	}
	// Node IDs count up from 1. So if the third node has the ID 3, the cluster was too small before that node joined.
	third := staying[enoughReplicas-1]
	var older, newer []string // the streams from before and after that
	for _, st := range streams {
		switch {
		case st.Replicas != 1:
		case third.Id == enoughReplicas && st.CreateTime.AsTime().Before(third.Joined):
			older = append(older, st.Name)
		default:
			newer = append(newer, st.Name)
		}
	}
	names := slices.Concat(older, newer)
	if len(names) == 0 {
		return
	}
	f := found.add(levelNote, "streams-unreplicated",
		"cluster", "The cluster has %d nodes, but %s only one replica: %s.", len(staying),
		prose.Numbered(len(names), "stream has", "streams have"), prose.SomeNames(names)).
		because("Such a stream stops with its node, and is lost with that node's disk.")
	f.Streams = names
	if len(older) > 0 {
		f.because("Adding nodes does not add replicas to existing streams.")
		f.Level = levelWarning
	}
	for _, name := range names[:min(len(names), mostAdvised)] {
		f.do("Replicate "+name+" while it is in use:", "stream", "edit", operand(name), "--replicas", enoughReplicas)
	}
	if len(names) > mostAdvised {
		f.do("See the others:", "stream", "ls")
	}
}

// examineMoves adds one note for all streams that get new replicas.
func examineMoves(found *Findings, streams []*Stream) {
	var names []string
	for _, st := range streams {
		hasJoining := func(g Group) bool {
			return slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Joining })
		}
		if slices.ContainsFunc(st.Groups, hasJoining) {
			names = append(names, st.Name)
		}
	}
	if len(names) > 0 {
		found.add(levelNote, "replicas-moving", "cluster", "Some partitions get new replicas. Streams: %s.",
			prose.SomeNames(names)).
			because("Copying their records takes a share of the disks and the network.").
			do("See how much is left:", "cluster", "status")
	}
}

// examineCopying finds moves that make no progress. It adds a finding whenever replicas are joining, with a grace period
// that restarts each time one of them gets records. So the finding shows only after copyGrace without progress.
func (s *Snapshot) examineCopying(found *Findings) {
	var nodes []uint64
	progress := uint64(0) // a fingerprint of the joining replicas and their end offsets
	for _, st := range slices.Concat(s.Streams, s.Hidden) {
		for i := range st.Groups {
			for _, r := range st.Groups[i].Replicas {
				if r.Joining {
					nodes = append(nodes, r.Node)
					progress = progress + r.End + st.Groups[i].ID
				}
			}
		}
	}
	slices.Sort(nodes)
	if len(nodes) > 0 {
		f := found.add(levelWarning, "moves-stuck", "cluster",
			"The new replicas on %s have copied nothing for %s or more.",
			prose.Nodes(slices.Compact(nodes)), prose.Duration(copyGrace)).after(copyGrace).
			because("Their node may be down, full, or partitioned from the leaders.").
			do("See the nodes and the moves:", "cluster", "status")
		f.variant = fmt.Sprint(progress)
	}
}
