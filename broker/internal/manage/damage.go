package manage

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// NoteDamage names the damaged records of living streams; "" if none are known.
func (mg *Manager) NoteDamage() string {
	found, more := mg.replicas.Damaged()
	if len(found) == 0 {
		return ""
	}
	var notes []string
	for _, r := range found {
		notes = append(notes, fmt.Sprintf("%s/%d: offsets %d to %d", r.Stream, r.Partition, r.Start, r.End-1))
	}
	if more > 0 {
		notes = append(notes, fmt.Sprintf("%d more", more))
	}
	return "damaged on disk and not served, the rest is: " + strings.Join(notes, "; ")
}

// damageProblems says for an operator what is damaged, and what becomes of it. Records that are lost are mostly damaged on several nodes. That
// is one problem.
func damageProblems(statuses map[uint64]placement.NodeStatus) (problems []string) {
	nodes := make(map[replica.DamagedRecords][]string)
	var all []replica.DamagedRecords
	for _, id := range slices.Sorted(maps.Keys(statuses)) {
		for _, r := range statuses[id].Damaged {
			if nodes[r] == nil {
				all = append(all, r)
			}
			nodes[r] = append(nodes[r], fmt.Sprint(id))
		}
	}
	for _, r := range all {
		on := "node " + nodes[r][0]
		if last := len(nodes[r]) - 1; last > 0 {
			on = "nodes " + strings.Join(nodes[r][:last], ", ") + " and " + nodes[r][last]
		}
		said := fmt.Sprintf("Offsets %d to %d of stream %s, partition %d, are damaged on the disk of %s. ", r.Start, r.End-1, r.Stream, r.Partition, on)
		switch r.State {
		case replica.RepairLost:
			said += "No node has a good copy, so these records are lost. Check the disk."
		case replica.RepairWaits:
			said += "They will be fetched again when a node with a good copy answers."
		case replica.RepairNever:
			said += fmt.Sprintf("The stream keeps only the newest records of each key, and the node no longer knows which it had there. "+
				"To copy all its data again, start it with an empty directory and --replace %s.", nodes[r][0])
		default:
			said += "They are being fetched again from another node."
		}
		problems = append(problems, said)
	}
	for _, id := range slices.Sorted(maps.Keys(statuses)) {
		if more := statuses[id].MoreDamaged; more > 0 {
			problems = append(problems, fmt.Sprintf("Node %d has %d more damaged ranges.", id, more))
		}
	}
	return problems
}
