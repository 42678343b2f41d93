//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// settled returns nil if all nodes run and know each other, and all partitions are settled.
func (w *world) settled() error {
	for _, m := range w.machines {
		if err := m.started(); err != nil {
			return err
		}
		if !m.node().KnowsAllNodes(len(w.machines)) {
			return fmt.Errorf("node %d does not see %d healthy nodes: %+v, down %v",
				m.id, len(w.machines), m.node().Catalog.Group().Members(), m.node().Placer.NodesDown())
		}
	}
	for _, st := range w.machines[0].node().Catalog.State().Streams {
		if st.Deleted != 0 {
			continue // its replicas do not run
		}
		for i := range st.Partitions {
			if err := w.partitionSettled(st, i); err != nil {
				return err
			}
		}
	}
	return nil
}

// partitionSettled returns nil if a partition does not move, has one leader, and all its replicas serve the same end.
func (w *world) partitionSettled(st *catalog.Stream, number int) error {
	at := st.Partitions[number]
	ends, leaders, serving := map[uint64]bool{}, 0, 0
	var replicas strings.Builder
	for _, m := range w.machines {
		p := m.replica(st.ID, number)
		if p == nil || !slices.Contains(at.Nodes, m.node().Identity.Node) {
			continue
		}
		ends[p.High()] = true
		if p.Serves() {
			serving++
		}
		if p.Leads() {
			leaders++
		}
		g := p.Raft.Group()
		fmt.Fprintf(&replicas, "\nnode %d: serves %v doubt %s leader %q term %d end %d %v %+v",
			m.id, p.Serves(), fmt.Sprint(g.Doubt()), g.Leader(), g.Term(), p.High(), g.Members(), p.Raft.Log().Bounds())
	}
	if at.Target != nil || len(at.Leaving) > 0 || serving != len(at.Nodes) || len(ends) != 1 || leaders != 1 {
		return fmt.Errorf("%s/%d %+v%s", st.Name, number, at, &replicas)
	}
	return nil
}

// replica returns the machine's running replica of a partition, or nil.
func (m *machine) replica(stream uint64, number int) *replica.Partition {
	if n := m.node(); n != nil {
		if p := n.Replicas.Partitions.All()[replica.Key{Stream: stream, Number: uint32(number)}]; p != nil && p.Raft != nil {
			return p
		}
	}
	return nil
}

// replicasOf returns the replicas of a partition on the nodes that run.
func (w *world) replicasOf(stream string, number int) (all []*replica.Partition) {
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		for _, p := range m.node().Replicas.Partitions.All() {
			if p.Raft != nil && int(p.Number) == number && p.Stream().Name == stream {
				all = append(all, p)
			}
		}
	}
	return all
}

// awaitNewestFormat waits until all nodes know that the cluster has the newest data format.
func (w *world) awaitNewestFormat() {
	w.t.Helper()
	w.until("the newest format", func() bool {
		return !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.node().Catalog.State().Format != catalog.NewestFormat })
	})
}

// leader waits for a leader of the first partition of a stream.
func (w *world) leader(stream string) (leader *machine) {
	w.t.Helper()
	w.await("leader", patience, func() error {
		for _, m := range w.machines {
			if m.node() == nil {
				continue
			}
			for id, st := range m.node().Catalog.State().Streams {
				if p := m.replica(id, 0); st.Name == stream && p != nil && p.Leads() {
					leader = m
					return nil
				}
			}
		}
		return fmt.Errorf("%s has no leader", stream)
	})
	return leader
}

// healthy returns the first problem that `tidewire why` would show.
func (w *world) healthy() error {
	found, err := w.why(w.machines[0])
	if len(found) > 0 && found[0].Level == diagnose.LevelProblem {
		return fmt.Errorf("%s: %s", found[0].Kind, found[0].Text())
	}
	return err
}
