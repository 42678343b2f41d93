package catalog

import (
	"fmt"
	"slices"
	"testing"
)

// BenchmarkDecide decides for 100 nodes with 30,000 partitions. The catalog's leader does that after each change.
func BenchmarkDecide(b *testing.B) {
	const nodes, streams, partitions, replica = 100, 300, 100, 500 << 20
	for _, bc := range []struct {
		name   string
		zones  uint64
		change func(id uint64, n *Observed)
	}{
		{"well", 5, func(uint64, *Observed) {}},
		{"one-down", 5, func(id uint64, n *Observed) {
			if id == 1 {
				*n = Observed{Health: Down}
			}
		}},
		{"all-slow", 5, func(_ uint64, n *Observed) { n.Health = Slow }},
		{"all-too-full", 5, func(id uint64, n *Observed) { n.Used = n.Capacity/10*9 + int64(id)<<20 }},
		{"half-too-full", 5, func(id uint64, n *Observed) { n.Used = max(n.Used, n.Capacity/10*9*int64(id%2)) }},
		{"zone-too-full", 3, func(id uint64, n *Observed) {
			if id%3 == 0 {
				n.Used = n.Capacity / 10 * 9
			}
		}},
		{"two-zones", 2, func(uint64, *Observed) {}},
	} {
		b.Run("cluster="+bc.name, func(b *testing.B) {
			s := newState()
			o := &Observations{Time: simEpoch, Nodes: map[uint64]Observed{}, Limits: defaultLimits}
			for id := uint64(1); id <= nodes; id++ {
				s = s.withNode(&Node{ID: id, Incarnation: 1, Run: "r", Formats: NewestFormat, Zone: fmt.Sprint(id % bc.zones)})
			}
			s, _ = step(s, &command{Op: opSetAutopilot, Mode: ModeOn})
			for i := range streams {
				name := fmt.Sprint("s", i)
				s, _ = step(s, &command{Op: opCreate, Zones: s.zones(), Create: &StreamSpec{Name: name, Subjects: []string{name}, Partitions: partitions, Replicas: 3}})
			}
			for id := range s.Nodes {
				n := Observed{Health: Well, Capacity: 1 << 40, Replicas: map[uint64]int64{}}
				for _, st := range s.living {
					for _, p := range st.Partitions {
						if slices.Contains(p.Nodes, id) {
							n.Replicas[p.Group], n.Used = replica, n.Used+replica
						}
					}
				}
				bc.change(id, &n)
				n.Since = simEpoch.Add(-simDay)
				o.Nodes[id] = n
			}
			b.ReportAllocs()
			for b.Loop() {
				Decide(s, o, simEpoch)
			}
		})
	}
}
