package placement

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/cluster"
)

// openArriving opens the replicas that move to this node.
func (pl *Placer) openArriving(state *cluster.State) {
	all := pl.replicas.Partitions.All()
	for _, st := range state.Living() {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; slices.Contains(p.Joining, pl.Identity.Node) && all[replica.Key{Stream: st.ID, Number: uint32(i)}] == nil && !pl.replicas.Partitions.Busy(st.ID) {
				pl.Requests.Go(func() { pl.replicas.StartHere(st) })
				break
			}
		}
	}
}
