package diagnose

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// MostClockSpread is how far the clocks of the nodes may differ. Beyond that, nothing is deleted for its age.
const MostClockSpread = time.Minute

// examineShared reports the problems that usually affect several nodes at once, with one finding for each problem:
// corrupt records, failing object storage, clocks that differ, and a data format that cannot begin.
func (s *Snapshot) examineShared(found *Findings) {
	s.examineDamage(found)
	s.examineStore(found, LevelProblem, "Readers of old records wait, because %s cannot read from object storage.",
		func(n *Node) string { return n.Unread })
	s.examineStore(found, levelWarning, "Old records stay on the disks, because %s cannot move them to object storage.",
		func(n *Node) string { return n.Unmoved })
	if first, last, differ := s.clocks(); differ {
		found.add(levelWarning, "clocks-differ", "cluster", "The clocks of the nodes differ by %s.",
			last.Clock.Sub(first.Clock).Round(time.Second)).unsettling().
			because("The clock of node %d is ahead of node %d. Until they agree, no record is deleted for its age and no deleted stream is purged.",
				last.Id, first.Id).
			do("Set them by NTP.")
	}
	if s.FormatWaits != "" {
		found.add(levelNote, "format-held", "cluster",
			"The cluster does not use data format %d, so the features and fixes that need it are off.",
			catalog.NewestFormat).
			because("It begins the format by itself when that is possible. For now, %s.", s.FormatWaits).
			because("Until then, stopped consumers take memory in each partition, without a limit.").
			because("`Forward` and a rerun of `pub --id` store records twice after the id window.").
			because("A queue without a dead-letter subject drops failed jobs, and a redrive reaches all consumers.").
			do("See the versions of the nodes, and whether a rollback is possible:", "cluster", "status")
	}
}

// clocks returns the nodes with the earliest and the latest clock, and whether they differ too much.
func (s *Snapshot) clocks() (first, last *Node, differ bool) {
	for _, n := range s.Nodes {
		if n.Clock.IsZero() {
			continue
		}
		if first == nil || n.Clock.Before(first.Clock) {
			first = n
		}
		if last == nil || n.Clock.After(last.Clock) {
			last = n
		}
	}
	return first, last, first != nil && last.Clock.Sub(first.Clock) > MostClockSpread
}

// examineStore reports a failure of object storage. errorOf returns a node's error, or "" if it has none. All nodes
// with an error share one finding.
func (s *Snapshot) examineStore(found *Findings, level, format string, errorOf func(*Node) string) {
	var ids []uint64
	reason := ""
	for _, n := range s.Nodes {
		if errorOf(n) != "" {
			ids = append(ids, n.Id)
			reason = errorOf(n)
		}
	}
	if len(ids) > 0 {
		found.add(level, "store-fails", "cluster", format, prose.Nodes(ids)).unsettling().
			because("The last error: %s.", reason).
			do("Check that the object storage is running or mounted, and check its address (tiering.store) and credentials. " +
				"The nodes try again by themselves.")
	}
}

// examineDamage reports the corrupt ranges of records, and the state of their repair. A range that is corrupt on
// several nodes, as lost records mostly are, gets one finding.
func (s *Snapshot) examineDamage(found *Findings) {
	nodes := make(map[Damage][]uint64)
	var all []Damage
	for _, n := range s.Nodes {
		for _, d := range n.Damaged {
			if nodes[d] == nil && s.Named[d.Stream] != nil {
				all = append(all, d)
			}
			nodes[d] = append(nodes[d], n.Id)
		}
	}
	for _, d := range all {
		f := found.add(levelWarning, "records-damaged", "stream "+d.Stream,
			"Offsets %d to %d of stream %s, partition %d, are corrupt on the disk of %s.",
			d.Start, d.End-1, d.Stream, d.Partition, prose.Nodes(nodes[d])).unsettling()
		switch d.Repair {
		case RepairLost:
			f.because("No node has a good copy, so these records are lost.")
			f.Level = LevelProblem
			if s.knowsLoss(d) {
				f.adviseDismissal(d.Stream, d.Partition)
			}
		case RepairWaits:
			f.because("They will be fetched again when a node with a good copy answers.")
		case RepairNever:
			f.because("The stream is compacted, and the node cannot tell which records it had there.").
				do(fmt.Sprintf("To copy all its data again, start it with an empty directory and --replace %d.",
					nodes[d][0]))
		default:
			f.because("They are being fetched again from another node.")
		}
		f.do("Check the disk.")
	}
	for _, n := range s.Nodes {
		if n.MoreDamaged == 0 {
			continue
		}
		found.add(levelWarning, "records-damaged", n.About(), "Node %d has %s.", n.Id,
			prose.Numbered(n.MoreDamaged, "more corrupt range", "more corrupt ranges")).unsettling().
			do("Check the disk.")
	}
}
