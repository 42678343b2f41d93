package upkeep

import (
	"context"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// A partition keeps its directory of keys for as long as it is open, and readers, erasures and repairs rely on that. So
// when a NATS client turns off compaction, each replica closes and opens again, as after a restart. Such a stream has
// one partition.

// EndCompaction makes this node and the given others reopen their replicas of a stream, all at once, and waits for the
// election.
func (jb *Jobs) EndCompaction(ctx context.Context, st *catalog.Stream, others []raft.ServerID) {
	asking, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[peer.Nothing](asking, jb.peers, append(others, jb.Self), peer.AskUncompact, st.ID) {
		if r.Err != nil {
			jb.Log.Debug("a node ends the compaction of a stream later", zap.Uint64("node", r.Node), zap.Error(r.Err))
		}
	}
	jb.replicas.AwaitLeaders(ctx, st, 0)
}

// answerUncompact answers peer.AskUncompact: it reopens this node's replica, if the stream is not compacted any more.
func (jb *Jobs) answerUncompact(ctx context.Context, stream uint64) (peer.Nothing, error) {
	err := jb.replicas.CatchUp(ctx, stream)
	if p := jb.replicas.Partitions.All()[replica.Key{Stream: stream}]; p != nil && jb.needsReopen(p) {
		err = jb.reopenUncompacted(p)
	}
	return peer.Nothing{}, err
}

// needsReopen reports whether a partition has a directory of keys that its stream does not need any more.
func (jb *Jobs) needsReopen(p *replica.Partition) bool {
	if p.Latest() == nil || p.Gone.Load() {
		return false
	}
	// From the catalog, because a partition gets its directory a moment before p.Stream says so.
	st := jb.Catalog.State().Streams[p.Stream().ID]
	return st != nil && st.KeepLatest == 0
}

// reopenUncompacted closes a partition and opens it again, without its directory of keys.
func (jb *Jobs) reopenUncompacted(p *replica.Partition) error {
	st := p.Stream()
	unlock, err := jb.replicas.Partitions.LockForChange(jb.Ctx, st.ID)
	if err != nil {
		return err
	}
	defer jb.replicas.Partitions.Starting(st.ID)()
	if jb.needsReopen(p) { // otherwise another goroutine was faster
		jb.replicas.CloseMoved(st, []int{int(p.Number)})
	}
	unlock()
	return jb.replicas.StartStream(jb.Ctx, st)
}
