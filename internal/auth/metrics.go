package auth

import (
	"slices"
	"strings"
)

// MetricsSubject is the reserved subject on which the permission read gives a client all metrics of the nodes.
const MetricsSubject = "$SYS.METRICS"

// ReadsMetrics reports whether a client gets all metrics, also those that name streams, consumers and quotas of others.
//
// A rule that matches MetricsSubject only with a wildcard in its first token was written for records. It counts only for a
// client that may read every subject, or is an administrator. Otherwise it would show the streams that a deny hides.
func (p *Policy) ReadsMetrics(who string) bool {
	if !p.Decide(who, RightRead, MetricsSubject).Allowed {
		return false
	}
	reserved := func(filter string) bool { return strings.HasPrefix(filter, "$SYS.") }
	return slices.ContainsFunc(p.partFor(who).filters(Allow, RightRead, MetricsSubject), reserved) ||
		p.Decide(who, RightRead, ">").Allowed || p.Decide(who, RightAdmin, ">").Allowed
}
