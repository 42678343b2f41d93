package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// roomFor refuses a new stream if the nodes lack the disk space or the memory for its replicas and consumers. Once
// the catalog has the stream, every start of a node needs that memory. roomFor assumes that replicas are spread evenly,
// and that all nodes have the memory limit of this one.
//
// The new replicas count as existing until the caller calls release: by then the catalog has them, or never will.
func (en *Engine) roomFor(ctx context.Context, spec catalog.StreamSpec) (release func(), err error) {
	replicas := cmp.Or(spec.Replicas, catalog.DefaultReplicas)
	releaseReplicas, err := en.roomForReplicas(ctx, spec.Name, replicas, en.replicasOf(max(int(spec.Partitions), 1), replicas))
	if err != nil {
		return nil, err
	}
	releaseConsumers, err := en.consumers.ReserveForStream(nil, spec.Name, spec.AllSubjects(), en.replicasOf(1, replicas))
	return bothOrNone(releaseReplicas, releaseConsumers, err)
}

// bothOrNone joins two reservations. If the second has failed with err, it releases the first.
func bothOrNone(first, second func(), err error) (release func(), _ error) {
	if err != nil {
		first()
		return nil, err
	}
	return func() {
		first()
		second()
	}, nil
}

// replicasOf returns how many partition replicas a stream has on all nodes together.
func (en *Engine) replicasOf(partitions int, replicas uint8) int {
	return partitions * max(min(int(replicas), len(en.Catalog.State().Nodes)), 1)
}

// checkDiskSpace refuses new replicas if this node has no room for its share, and the other nodes cannot store a
// majority of each partition either.
func (en *Engine) checkDiskSpace(ctx context.Context, stream string, replicas uint8, added int) error {
	state := en.Catalog.State()
	mine := en.disk.State()
	share := added / max(len(state.Nodes), 1)
	fits := func(d disk.DiskState) bool { return !d.Full && d.RoomForLogs(share, en.Config().SegmentBytes) }
	if fits(mine) {
		return nil
	}
	others := 0
	for id, s := range en.placer.Statuses(ctx, state) {
		theirs := disk.DiskState{
			Free:  int64(s.DiskFree),
			Floor: int64(s.DiskFloor),
			Full:  s.DiskFull || s.DiskFree <= s.DiskFloor,
		}
		if id != en.Identity.Node && fits(theirs) {
			others++
		}
	}
	switch {
	case others > en.replicasOf(1, replicas)/2:
		return nil
	case mine.Full:
		const othersMayTakeOver = false
		return en.disk.Space.Refusal(othersMayTakeOver)
	}
	return &wire.Error{Code: wire.CodeLimit, Stream: stream, Message: fmt.Sprintf(
		"the disks have no room for %d more partitions of stream %q on each node: free space, or use fewer partitions",
		share, stream)}
}

// roomForReplicas checks and reserves room for added partition replicas in the whole cluster, as roomFor does. replicas
// is the stream's replication factor.
func (en *Engine) roomForReplicas(ctx context.Context, stream string, replicas uint8, added int) (release func(), err error) {
	if err := en.checkDiskSpace(ctx, stream, replicas, added); err != nil {
		return nil, err
	}
	limit := env.MaxPartitions(en.Config())
	en.roomMu.Lock()
	defer en.roomMu.Unlock()
	state := en.Catalog.State()
	nodes := max(len(state.Nodes), 1)
	existing := en.pendingReplicas
	for replicas, partitions := range state.PartitionsByReplicas() {
		existing += en.replicasOf(partitions, uint8(replicas))
	}
	// The division rounds up, because some node holds the remainder.
	if perNode := (existing + added + nodes - 1) / nodes; perNode > limit {
		return nil, &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Stream: stream, Message: fmt.Sprintf(
			"with %d more for stream %q, a node would hold %d partitions, and it has memory for %d: raise memory.limit, or delete streams",
			(added+nodes-1)/nodes, stream, perNode, limit)}
	}
	en.pendingReplicas += added
	return func() {
		en.roomMu.Lock()
		defer en.roomMu.Unlock()
		en.pendingReplicas -= added
	}, nil
}

// roomToGrow checks and reserves room for the partitions, replicas and consumers that an update adds to a stream; see
// roomFor.
func (en *Engine) roomToGrow(ctx context.Context, name string, update *catalog.StreamUpdate) (release func(), err error) {
	st := en.Catalog.State().Stream(name)
	if st == nil {
		return func() {}, nil
	}
	partitions := len(st.Partitions)
	replicas := st.Replicas
	if update.Partitions != nil {
		partitions = int(*update.Partitions)
	}
	if update.Replicas != nil {
		replicas = *update.Replicas
	}
	added := en.replicasOf(partitions, replicas) - en.replicasOf(len(st.Partitions), st.Replicas)
	subjects := slices.Concat(st.AllSubjects(), update.Subjects)
	releaseConsumers, err := en.consumers.ReserveForStream(st, name, subjects, int(replicas))
	if err != nil || added <= 0 {
		return releaseConsumers, err
	}
	releaseReplicas, err := en.roomForReplicas(ctx, name, replicas, added)
	return bothOrNone(releaseConsumers, releaseReplicas, err)
}

// The first node of Config.Nodes starts the cluster alone, and the others join a moment later. Until they have, a new
// stream would get fewer replicas than the operator intends.

// Gathered returns how many nodes have joined the cluster so far, and how many Config.Nodes lists.
func (en *Engine) Gathered() (joined, listed int) {
	return en.Catalog.State().Joined(), len(env.SplitAddresses(en.Config().Nodes))
}

// CheckGathered returns an error while a stream with this many replicas has to wait for nodes of Config.Nodes to join.
// 0 means the default number.
func (en *Engine) CheckGathered(replicas uint8) error {
	joined, listed := en.Gathered()
	if joined >= min(listed, int(cmp.Or(replicas, catalog.DefaultReplicas))) {
		return nil
	}
	return &wire.Error{
		Code:       wire.CodeNotLeader,
		Bits:       wire.ErrorRetriable,
		RetryAfter: 100 * time.Millisecond,
		Message: fmt.Sprintf(
			"only %d of the %d nodes of cluster.nodes have joined: new streams wait until they can have their replicas",
			joined, listed),
	}
}
