package broker

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// damagedRecords are damaged records of a partition, as a node tells others and its operator.
type damagedRecords struct {
	Stream    string      `json:"stream"`
	Partition int         `json:"partition"`
	Start     uint64      `json:"start"`
	End       uint64      `json:"end"`
	State     repairState `json:"state,omitempty"`
}

// mostDamaged is how many damaged ranges a node names. There may be thousands.
const mostDamaged = 5

// damagedRecords returns the damaged records of living streams, at most mostDamaged ranges, and the number of the others.
func (n *Node) damagedRecords() (found []damagedRecords, more int) {
	n.eachPartition(func(stream string, number int, p *partition) {
		if p == nil {
			return
		}
		for _, r := range p.damage.kept(p.raft.LocalStart()) {
			if len(found) == mostDamaged {
				more++
				continue
			}
			state := repairLost
			if p.replicated() {
				state = p.damage.stateOf(r)
			}
			found = append(found, damagedRecords{stream, number, uint64(r.start), uint64(r.end), state})
		}
	})
	return found, more
}

// noteDamage names the damaged records of living streams; "" if none are known.
func (n *Node) noteDamage() string {
	found, more := n.damagedRecords()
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
func damageProblems(statuses map[uint64]nodeStatus) (problems []string) {
	nodes := make(map[damagedRecords][]string)
	var all []damagedRecords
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
		case repairLost:
			said += "No node has a good copy, so these records are lost. Check the disk."
		case repairWaits:
			said += "They will be fetched again when a node with a good copy answers."
		case repairNever:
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
