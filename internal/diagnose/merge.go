package diagnose

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// The examination finds problems node by node, because the metrics, the alerts and the autopilot need them that way. A
// report for a user merges the findings that have the same cause.

// common is what a finding about a node may have in common with those about other nodes.
type common struct {
	node  uint64   // 0: it is never merged
	cause string   // findings of one kind and level are merged if this is the same
	what  string   // What of the merged finding; %s stands for the nodes
	parts Findings // of a merged finding
}

// mergeable marks a finding about n that may be merged with findings about other nodes that have the same cause.
func (f *Finding) mergeable(n *Node, cause, what string) *Finding {
	f.common = common{node: n.Id, cause: cause, what: what}
	return f
}

// merged returns one finding about the cluster for each cause on several nodes, with the details of the most urgent node.
func (all Findings) merged() (out Findings) {
	key := func(f *Finding) [3]string { return [3]string{f.Kind, f.Level, f.common.cause} }
	groups := make(map[[3]string]Findings)
	for _, f := range all {
		if f.common.node != 0 {
			groups[key(&f)] = append(groups[key(&f)], f)
		}
	}
	for _, f := range all {
		switch parts := groups[key(&f)]; {
		case f.common.node == 0 || len(parts) == 1:
			out = append(out, f)
		case f.common.node == parts[0].common.node:
			one := slices.MinFunc(parts, func(a, b Finding) int { return cmp.Compare(a.fullAfter, b.fullAfter) })
			for i := range parts {
				one.Nodes = append(one.Nodes, parts[i].common.node)
			}
			one.What = fmt.Sprintf(one.common.what, prose.Nodes(one.Nodes))
			one.Why = "On " + one.About + ": " + one.Why
			one.About = "cluster"
			one.common = common{parts: parts}
			out = append(out, one)
		}
	}
	return out
}

// byNode is the reverse of merged.
func (all Findings) byNode() (out Findings) {
	for _, f := range all {
		out = append(out, f.common.parts...)
		if f.common.parts == nil {
			out = append(out, f)
		}
	}
	return out
}
