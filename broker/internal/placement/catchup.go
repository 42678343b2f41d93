package placement

import (
	"fmt"
	"slices"
	"time"
)

// After a start, a node has to fetch the records that it has missed. Until then the cluster has one good copy less, so cluster can-stop does not
// count the node, and /readyz?replicas fails. Later the check always passes: replicas lag a little whenever clients publish, and a node must not
// become unready because another one has failed.

// The node compares its replicas with those of the leaders every catchUpAgain. If they take long, it does so less often, but at least every
// catchUpLimit, because each time all nodes list their replicas.
const (
	catchUpAgain = 500 * time.Millisecond
	catchUpLimit = 5 * time.Second
)

// CheckReplicas returns an error until the node's replicas have caught up once since its start.
func (pl *Placer) CheckReplicas() error {
	if behind := pl.behind.Load(); pl.Clustered && behind != 0 {
		if behind < 0 {
			return fmt.Errorf("the node does not know yet what its replicas have missed")
		}
		return fmt.Errorf("%d replicas are catching up after the start of the node: stop no other node until they have", behind)
	}
	return nil
}

// AwaitReplicas compares this node's replicas with those of the leaders until none lacks more than was published since the last look.
func (pl *Placer) AwaitReplicas() {
	began := time.Now()
	high := make(map[uint64]uint64) // by group, what the leader had at the last look
	for {
		high = pl.compareReplicas(high)
		if pl.behind.Load() == 0 {
			return
		}
		if !pl.Pause(min(max(time.Since(began)/10, catchUpAgain), catchUpLimit)) {
			return
		}
	}
}

// compareReplicas counts the replicas here that lack records which their leader had at the last look. It returns what the leaders have now. A replica
// without a leader that answers counts as well, unless so many replicas are down or lost that there can be none.
func (pl *Placer) compareReplicas(before map[uint64]uint64) (high map[uint64]uint64) {
	state := pl.Catalog.State()
	own := pl.Identity.Node
	statuses := pl.Statuses(pl.Ctx, state)
	replicas := ReplicasOf(statuses)
	high = make(map[uint64]uint64)
	behind := int64(0)
	for _, st := range state.Living() {
		for _, p := range st.Partitions {
			if !slices.Contains(p.Nodes, own) || slices.Contains(p.Joining, own) {
				continue // the replica is new, and the others are enough
			}
			on := replicas[p.Group]
			leader, led := on[pl.NodeOf(on.Leader())]
			if led {
				high[p.Group] = leader.High
			}
			up := slices.DeleteFunc(slices.Clone(p.Nodes), func(id uint64) bool {
				_, answers := statuses[id]
				r, open := on[id]
				return !answers || open && !r.Votes
			})
			if !led && len(up) <= len(p.Nodes)/2 && len(statuses) > len(state.Nodes)/2 {
				continue // a node that has just started may not have reached the others yet, so most of the cluster must answer
			}
			seen, known := before[p.Group]
			if mine, ok := on[own]; !ok || !mine.Votes || !led || !known || mine.End < seen {
				behind++
			}
		}
	}
	pl.behind.Store(behind)
	return high
}
