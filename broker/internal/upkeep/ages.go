package upkeep

import (
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// MarkAges lets records age in partitions whose time is ahead of the clock, until the node stops.
func (kp *Keeper) MarkAges() {
	allowed := func() bool { return kp.AllRead(cluster.FormatAges) == nil }
	for range kp.Every(raft.AgeInterval) {
		now := kp.disk.ClusterTime.Cap(kp.Config().Clock())
		for _, p := range kp.replicas.Partitions.All() {
			p.Raft.MarkAge(now, allowed)
		}
	}
}
