package manage

import (
	"fmt"
	"strings"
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
	return "damaged on disk and not served, the rest is: " + mg.openly(strings.Join(notes, "; "))
}
