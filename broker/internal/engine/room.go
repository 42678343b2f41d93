package engine

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// roomFor refuses a stream if the nodes have no memory for its replicas in addition to the others. Once the catalog has the stream, every
// start needs that memory. It assumes that the replicas are spread evenly, and that all nodes have the limit of this one. The new replicas
// count as existing until known is called: by then the catalog has them, or never will.
func (en *Engine) roomFor(spec cluster.StreamSpec) (known func(), err error) {
	if en.disk.Space.Full.Load() {
		return nil, en.disk.Space.Refusal()
	}
	limit := base.MaxPartitions(en.Config())
	en.roomMu.Lock()
	defer en.roomMu.Unlock()
	state := en.Catalog.State()
	nodes, partitions := max(len(state.Nodes), 1), max(int(spec.Partitions), 1)
	have, more := en.pending, partitions*min(int(cmp.Or(spec.Replicas, cluster.DefaultReplicas)), nodes)
	for _, st := range state.Living() {
		have += len(st.Partitions) * min(max(int(st.Replicas), 1), nodes)
	}
	if each := (have + more + nodes - 1) / nodes; each > limit {
		return nil, &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Message: fmt.Sprintf(
			"with %d more for stream %q, a node would hold %d partitions, and it has memory for %d: raise memory.limit, or delete streams",
			partitions, spec.Name, each, limit)}
	}
	en.pending += more
	return func() {
		en.roomMu.Lock()
		defer en.roomMu.Unlock()
		en.pending -= more
	}, nil
}

// roomToGrow is roomFor for the partitions that an update adds to a stream.
func (en *Engine) roomToGrow(name string, update *cluster.StreamUpdate) (known func(), err error) {
	st := en.Catalog.State().Stream(name)
	if st == nil || update.Partitions == nil || int64(*update.Partitions) <= int64(len(st.Partitions)) {
		return func() {}, nil
	}
	return en.roomFor(cluster.StreamSpec{Name: name, Partitions: *update.Partitions - uint32(len(st.Partitions)), Replicas: st.Replicas})
}

// The first node of Config.Nodes begins the cluster alone, and the others join a moment later. Until they have, a new stream would get fewer
// replicas than the operator means it to have.

// gathered returns how many nodes have joined the cluster so far, and how many Config.Nodes lists.
func (en *Engine) gathered() (joined, listed int) {
	return en.Catalog.State().Joined(), len(base.SplitAddresses(en.Config().Nodes))
}

// CheckGathered returns an error while a stream with so many replicas has to wait for nodes of Config.Nodes. 0 means the default number.
func (en *Engine) CheckGathered(replicas uint8) error {
	joined, listed := en.gathered()
	if joined >= min(listed, int(cmp.Or(replicas, cluster.DefaultReplicas))) {
		return nil
	}
	return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: 100 * time.Millisecond, Message: fmt.Sprintf(
		"only %d of the %d nodes of cluster.nodes have joined: new streams wait until they can have their replicas", joined, listed)}
}

// GatherProblems says that nodes of Config.Nodes have not joined yet.
func (en *Engine) GatherProblems() []string {
	if joined, listed := en.gathered(); joined < listed {
		return []string{fmt.Sprintf("Only %d of the %d nodes of cluster.nodes have joined. New streams wait until they can have their replicas. "+
			"Start the other nodes, or look at their logs.", joined, listed)}
	}
	return nil
}
