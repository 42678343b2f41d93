package replica

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
)

// StreamChanged applies a change of a stream to this node's replicas: it updates, starts or stops them in the
// background. purged says that the stream is purged. The catalog's state machine calls it, so it must not block.
//
// It ignores the changes that the state machine replays when the node starts. A node that is closing stops all replicas
// anyway, and purges what is left after its next start.
func (rs *Replicas) StreamChanged(st *catalog.Stream, purged bool) {
	select {
	case <-rs.CatalogOpen:
	default:
		return
	}
	anyOpen := rs.Partitions.Len() > 0
	if st.Deleted == 0 {
		rs.Requests.Go(func() {
			if anyOpen {
				rs.StreamUpdated(st)
			}
			if rs.Clustered && !rs.Serves(st) { // another node may have made it
				rs.StartHere(st)
			}
			if !rs.ReadsAll(st) {
				rs.Hooks.Listener.Incomplete(st)
			}
			rs.Hooks.Listener.Changed(st)
		})
		return
	}
	for i := range st.Partitions {
		if p := rs.Partitions.Get(Key{st.ID, uint32(i)}); p != nil {
			p.Gone.Store(true) // at once, so that no batch is taken after the answer to STREAM_DELETE
		}
	}
	rs.Requests.Go(func() { rs.stopStream(st, purged) })
}

// update makes the partition serve the definition st, unless it already serves a later one. It returns the previous
// definition.
func (p *Partition) update(st *catalog.Stream) *catalog.Stream {
	for {
		old := p.meta.Load()
		if old.Revision >= st.Revision || p.meta.CompareAndSwap(old, st) {
			return old
		}
	}
}

// Announce tells subscriptions that begin from now on what the stream is about to become.
func (p *Partition) Announce(st *catalog.Stream) {
	for {
		old := p.Upcoming.Load()
		if old != nil && old.Revision >= st.Revision {
			return
		}
		if p.Upcoming.CompareAndSwap(old, st) {
			return
		}
	}
}

// StreamUpdated applies a new definition of a stream, in three steps:
//
//  1. Cursors that read without a filter get one, if they have no permission for the new subjects.
//  2. Publishers may use the new definition.
//  3. Subscriptions that match the stream for the first time begin to read it.
func (rs *Replicas) StreamUpdated(st *catalog.Stream) {
	var parts []*Partition
	for i := range st.Partitions {
		if p := rs.Partitions.Get(Key{st.ID, uint32(i)}); p != nil && !p.Gone.Load() && p.Stream().Revision < st.Revision {
			parts = append(parts, p)
		}
	}
	if len(parts) == 0 {
		return
	}
	for _, p := range parts {
		p.Announce(st) // before Narrow, so that a subscription that begins after Narrow has its filter
	}
	rs.Hooks.Listener.Narrow(parts, st)
	oldCount := len(st.Partitions)
	for i, p := range parts {
		if err := rs.addKeeper(p, st); err != nil {
			p.TaskFailed("compaction", err)
		}
		if old := p.update(st); i == 0 { // so that only one of several concurrent calls sees that partitions were added
			oldCount = len(old.Partitions)
		}
		if p.Latest() != nil && p.Stream().KeepLatest > 0 {
			p.Latest().Keep(func() int { return int(p.Stream().KeepLatest) })
		}
	}
	rs.Hooks.Listener.Updated(parts)
	rs.Hooks.OnChange()
	if oldCount < len(st.Partitions) {
		rs.Requests.Go(func() { rs.announceGrowth(st, oldCount) })
	}
}

// CatchUp waits until this node serves a stream with all changes that were acknowledged before the call.
func (rs *Replicas) CatchUp(ctx context.Context, stream uint64) error {
	if err := rs.Catalog.Confirm(ctx); err != nil {
		return err
	}
	if st := rs.Catalog.State().Streams[stream]; st != nil {
		rs.StreamUpdated(st)
	}
	return nil
}

// answerUpdate answers peer.AskUpdate, when this node serves the current definition of the stream.
func (rs *Replicas) answerUpdate(ctx context.Context, stream uint64) (peer.Nothing, error) {
	return peer.Nothing{}, rs.CatchUp(ctx, stream)
}

// A stream can get more partitions while clients use it:
//
//   - The nodes start them like those of a new stream. Subscriptions read them from their first record.
//   - Members of consumers learn of them, and begin with the first record (consume/follow.go, consume/kafkainherit.go).
//   - Clients that publish to the stream are told (announceGrowth).
//
// What a client has sent before stays in its partition. So a producer that sends a batch again sends it where the first
// copy may be.

// announceGrowth tells the clients that publish to a stream that it has more partitions. before is the previous number.
// It first waits until the new partitions accept publishes, so that no client has to wait.
func (rs *Replicas) announceGrowth(st *catalog.Stream, before int) {
	if !rs.Serves(st) {
		rs.StartHere(st)
	}
	states := rs.AwaitLeaders(rs.Ctx, st, before)
	st = rs.Catalog.State().Streams[st.ID]
	if st != nil && st.Deleted == 0 {
		rs.Hooks.Listener.Grown(st, states)
	}
}
