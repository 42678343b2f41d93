package upkeep

import (
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// MarkAges lets records age in partitions whose time is ahead of the clock, until the node stops.
func (jb *Jobs) MarkAges() {
	allowed := func() bool { return jb.AllRead(cluster.FormatAges) == nil }
	for range jb.Every(raft.AgeInterval) {
		now := jb.disk.ClusterTime.Cap(jb.Config().Clock())
		for _, p := range jb.replicas.Partitions.All() {
			p.Raft.MarkAge(now, allowed)
		}
	}
}
