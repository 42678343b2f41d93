package placement

import (
	"fmt"
	"slices"
	"time"
)

// After a start, a node has to fetch the records that it has missed. Until then the cluster has one good copy less, so
// `cluster can-stop` does not count the node, and /readyz?replicas fails. Once the node has caught up, the check always
// passes: replicas lag a little whenever clients publish, and a node must not become unready because another one has
// failed.

// The node compares its replicas with the leaders' every minCompareInterval. If catching up takes long, the interval
// grows up to maxCompareInterval, because each comparison makes all nodes list their replicas.
const (
	minCompareInterval = 500 * time.Millisecond
	maxCompareInterval = 5 * time.Second
)

// CheckReplicas returns an error until the node's replicas have caught up once since its start.
func (pl *Placer) CheckReplicas() error {
	if behind := pl.behind.Load(); pl.Clustered && behind != 0 {
		if behind < 0 {
			return fmt.Errorf("the node does not know yet what its replicas have missed")
		}
		return fmt.Errorf("%d replicas are catching up after the start of the node: stop no other node until they have",
			behind)
	}
	return nil
}

// AwaitReplicas returns when each replica of this node has all records that its leader had at the previous comparison,
// or when the node stops.
func (pl *Placer) AwaitReplicas() {
	began := time.Now()
	high := make(map[uint64]uint64) // the leader's high watermark at the previous comparison, by group
	for {
		high = pl.CompareReplicas(high)
		if pl.behind.Load() == 0 {
			return
		}
		if !pl.Pause(min(max(time.Since(began)/10, minCompareInterval), maxCompareInterval)) {
			return
		}
	}
}

// CompareReplicas counts this node's replicas that are behind, and stores the count. A replica is behind if it lacks
// records below before, its leader's high watermark at the previous comparison. It also counts if no leader answers,
// unless so many replicas are down or lost that there can be no leader. CompareReplicas returns the current high
// watermarks.
func (pl *Placer) CompareReplicas(before map[uint64]uint64) (high map[uint64]uint64) {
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
			byNode := replicas[p.Group]
			leader, led := byNode[pl.NodeOf(byNode.Leader())]
			if led {
				high[p.Group] = leader.High
			}
			cannotVote := func(id uint64) bool {
				_, answers := statuses[id]
				r, open := byNode[id]
				return !answers || open && !r.Votes
			}
			up := slices.DeleteFunc(slices.Clone(p.Nodes), cannotVote)
			cannotElect := !led && len(up) <= len(p.Nodes)/2
			if cannotElect && len(statuses) > len(state.Nodes)/2 {
				// Waiting would never end, so the replica does not count. A node that has just started may only not
				// have reached the others yet, so this applies only if most of the cluster answers.
				continue
			}
			// The target is the previous high watermark, because a replica never reaches the current one while clients
			// publish.
			target, known := before[p.Group]
			mine, open := byNode[own]
			caughtUp := open && mine.Votes && led && known && mine.End >= target
			if !caughtUp {
				behind++
			}
		}
	}
	pl.behind.Store(behind)
	return high
}
