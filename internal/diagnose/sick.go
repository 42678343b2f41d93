package diagnose

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// verdict returns what package health says about a node.
func (s *Snapshot) verdict(node uint64) health.Verdict {
	reports := make(map[uint64]health.Report, len(s.Nodes))
	for _, n := range s.Nodes {
		if n.Reachable {
			reports[n.Id] = health.Report{
				Beat:       n.Beat,
				Sync:       n.Activity.GetSync().AsDuration(),
				Lateness:   n.Lateness,
				Pauses:     n.Pauses,
				RoundTrips: n.RoundTrips,
			}
		}
	}
	return health.Judge(node, len(s.Nodes), reports)
}

const (
	lookAtDisk    = "Look at the disk on the node's machine, for example with iostat -x 1 and dmesg."
	lookAtPauses  = "Look for snapshots or migrations of its virtual machine, swapping, a frozen container, and its CPU limit."
	lookAtNetwork = "Look for retransmissions and drops on its machine with ss -ti and ip -s link, and for a full link."
)

// illnesses has the phrases for each cause: for a node that is sick, for one on probation, and the remedy.
var illnesses = map[health.Cause]struct{ is, was, remedy string }{
	health.Silent: {"it does not answer", "it did not answer for a while",
		"Look for a frozen process, swapping, power cuts and network outages, in its log and in dmesg."},
	health.DiskHung:   {"its disk hangs", "its disk hung for a while", lookAtDisk},
	health.Pausing:    {"its process stands still", "its process kept pausing", lookAtPauses},
	health.DiskStalls: {"its disk stands still", "its disk kept stalling", lookAtDisk},
	health.Dropouts:   {"its network stands still", "its network kept dropping out", lookAtNetwork},
}

// examineSickness finds a node that is sick or on probation. It returns the finding, or nil.
func (s *Snapshot) examineSickness(found *Findings, n *Node) (f *Finding) {
	v := s.verdict(n.Id)
	p := n.Probation
	switch {
	case n.DiskHangs: // examineSpeed reports it
		return nil
	case v.Sick() != "":
		words := illnesses[v.Sick()]
		share := ""
		if v.Loses != "" {
			share = fmt.Sprintf(" for at least %.0f%% of the time", 100*v.Share)
		}
		f = found.add(levelWarning, "node-sick", n.About(), "Node %d is sick: %s%s.", n.Id, words.is, share).
			because("Most other nodes do not have that trouble.").
			do(words.remedy)
	case p.GetStrikes() > 1: // the probation for one hang ends within seconds
		words := illnesses[health.Cause(p.Cause)]
		f = found.add(levelWarning, "node-sick", n.About(), "Node %d is on probation: %s.", n.Id, words.was).
			do(words.remedy)
		if !n.Drained {
			f.do("If you have fixed the cause, end the probation now:", "cluster", "undrain", n.Id)
		}
	default:
		return nil
	}
	if p != nil {
		f.because("Until it has been healthy for %s, it leads only what no other node can lead.",
			prose.Roughly(p.Term.AsDuration()))
	} else if n.Leads > 0 && n.mayLead() && s.othersCanLead(n) {
		f.do("Let the other nodes lead meanwhile:", "cluster", "drain", n.Id)
	}
	return f
}

// mayLead reports whether neither the catalog nor a full disk keeps the node from leading.
func (n *Node) mayLead() bool {
	return !n.Drained && !n.Slow && n.Probation == nil && !n.Activity.GetDiskFull()
}
