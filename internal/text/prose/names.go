package prose

import (
	"fmt"
	"strings"
)

// mostNames is how many names a sentence lists.
const mostNames = 5

// SomeNames lists the first names, and counts the others.
func SomeNames(all []string) string {
	names := strings.Join(all[:min(len(all), mostNames)], ", ")
	if more := len(all) - mostNames; more > 0 {
		names += fmt.Sprintf(" and %s more", Count(more))
	}
	return names
}

// Nodes names one node or more: node 1, nodes 1, 2 and 3.
func Nodes(ids []uint64) string {
	numbers := strings.Fields(strings.Trim(fmt.Sprint(ids), "[]"))
	if last := len(numbers) - 1; last > 0 {
		return "nodes " + strings.Join(numbers[:last], ", ") + " and " + numbers[last]
	}
	return "node " + strings.Join(numbers, "")
}

// OrDash returns s, or a dash if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
