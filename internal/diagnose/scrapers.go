package diagnose

import (
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Nodes with ACLs count the requests for /metrics as failures of these kinds. Only findings use them.
const (
	PartialScrape = "partial_scrape" // Cause.User has got only the metrics that it may see
	FullScrape    = "full_scrape"    // a client has got all metrics; it has no name, so everybody may know
)

// examineScrapers finds the clients that get only a part of the metrics. A team may want that for its own streams, so it is
// a warning only if no other scraper of a node gets them all.
func (s *Snapshot) examineScrapers(found *Findings) {
	unwatched := func(id uint64) bool {
		return !slices.ContainsFunc(sumFailures([]*Node{s.Node(id)}, FullScrape, byCause), (*failureSum).isOngoing)
	}
	for _, t := range sumFailures(s.Nodes, PartialScrape, byCause) {
		if !t.isOngoing() && t.Ago >= minQuietTime {
			continue
		}
		f := found.add(levelNote, "metrics-partial", "cluster", "The scraper %s gets only a part of the metrics of %s.",
			t.User, t.nodeNames()).
			because("It gets none of the streams, consumers and quotas that it may not see, so its alerts about them never fire.").
			because("It last asked from %s, %s ago.", t.Host, prose.Roughly(t.Ago)).
			do("If it is to watch the whole cluster, give it all metrics:",
				"acl", "allow", operand(t.User), "read", "$SYS.METRICS")
		if t.isOngoing() && slices.ContainsFunc(t.nodes, unwatched) {
			f.Level = levelWarning
		}
	}
}
