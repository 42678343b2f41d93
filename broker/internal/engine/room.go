package engine

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/sys"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// filesPerPartition is how many files a partition may have open at a time: its active segment, one that is being sealed or created, and one
// that is being read.
const filesPerPartition = 3

// roomFor refuses a stream if the process cannot open the files of all partitions in addition to its connections. Once the catalog has the
// stream, every start needs them. The new partitions count as existing until known is called: by then the catalog has them, or never will.
func (en *Engine) roomFor(spec cluster.StreamSpec) (known func(), err error) {
	if en.disk.Space.Full.Load() {
		return nil, en.disk.Space.Refusal()
	}
	files := sys.OpenFileLimit()
	limit := (files - sys.FileReserve(files) - en.Config().MaxConnections) / filesPerPartition
	en.roomMu.Lock()
	defer en.roomMu.Unlock()
	have, more := en.pending, max(int(spec.Partitions), 1)
	for _, st := range en.Catalog.State().Living() {
		have += len(st.Partitions)
	}
	if have+more > limit {
		return nil, &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Message: fmt.Sprintf(
			"stream %q with %d partitions, in addition to %d others, needs more files than the process may open (room for %d partitions): raise its limit of open files",
			spec.Name, more, have, limit)}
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
	return en.roomFor(cluster.StreamSpec{Name: name, Partitions: *update.Partitions - uint32(len(st.Partitions))})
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
