package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Package streamrules decides which records to drop from a stream that a NATS client has configured. The functions here
// run it in the background, and delete what it has dropped. A drop first exists only in the leader's memory. To "tend" a
// stream is to store its drops in the log, so that all replicas know them.

// Now returns the current time, and whether the clock is trusted enough to delete records by it.
func (jb *Jobs) Now() (now time.Time, trusted bool) {
	now = jb.disk.ClusterTime.Cap(jb.Config().Clock())
	last := jb.disk.Trusted.Load()
	// Run checks the clock only from time to time, so a jump since its last check must be caught here.
	return now, last != nil && now.Round(0).Sub(*last) < jb.Config().KeepInterval+time.Minute
}

var errMayNotDelete = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "the node deletes no records until it is sure that it knows the newest settings of the stream: `tidewire why` says more",
}

// MoveStart deletes the records below an offset of a partition that this node leads.
func (jb *Jobs) MoveStart(p *replica.Partition, to uint64) error {
	if !jb.disk.MayDelete() {
		return errMayNotDelete
	}
	// p gets an update a moment later than the catalog.
	if st := jb.Catalog.State().Streams[p.Stream().ID]; st == nil || st.Retention != p.Stream().Retention {
		return errMayNotDelete
	}
	lossCounter(p)(p.Raft.LocalStart(), storage.Offset(to))
	return p.Raft.DeleteBelow(storage.Offset(to))
}

// Free deletes the segments that lie entirely below the offset oldestKept. The records from removedFrom on were removed
// on purpose, so they do not count as lost for consumers.
func (jb *Jobs) Free(p *replica.Partition, removedFrom, oldestKept uint64) error {
	log := p.Raft.Log()
	keptRecords := max(uint64(log.Bounds().End)-oldestKept, 1)
	to := min(uint64(log.RetentionPoint(0, keptRecords, 0)), oldestKept) // no limit by size or age
	if to <= p.Start() {
		return nil
	}
	if to > removedFrom {
		if err := consume.Of(p).PassRemoved(removedFrom, to); err != nil {
			return err
		}
	}
	return jb.MoveStart(p, to)
}

// Publish stores a batch in a partition that this node leads, as streamrules.Publish describes.
type Publish func(ctx context.Context, p *replica.Partition, batch []byte, end uint64) (stored bool, err error)

// TendStreams runs streamrules.Stream.Tend for the streams that this node leads, so that they store what their rules
// have dropped. It returns when the node stops.
func (jb *Jobs) TendStreams(publish Publish) {
	var running sync.WaitGroup
	defer running.Wait()
	defer jb.rules.Close()
	var state *catalog.State
	var tended []*catalog.Stream
	var busy sync.Map // the streams for which a goroutine is running
	for range jb.Every(streamrules.TendEvery) {
		if now := jb.Catalog.State(); now != state {
			state = now
			tended = slices.DeleteFunc(slices.Clone(now.Living()), func(st *catalog.Stream) bool {
				return !streamrules.RulesOf(st).Tended()
			})
		}
		for _, st := range tended {
			if p, err := jb.replicas.FindLed(st.ID, 0); err == nil {
				jb.LogOf(p).Rules() // creates the stream's state, so that Sweep returns it
			}
		}
		for id, s := range jb.rules.Sweep() {
			p, err := jb.replicas.Find(id, 0)
			if err != nil || !s.Due() {
				continue
			}
			if _, loaded := busy.LoadOrStore(s, nil); !loaded {
				// Only one goroutine tends a stream. Each has its own, so that a stream that retries holds up no other.
				running.Go(func() {
					defer busy.Delete(s)
					jb.tendWithRetry(p, s, publish)
				})
			}
		}
	}
}

// tendWithRetry calls s.Tend until that succeeds or is not needed any more. It logs the first failure.
func (jb *Jobs) tendWithRetry(p *replica.Partition, s *streamrules.Stream, publish Publish) {
	for first := true; s.Due(); first = false {
		err := s.Tend(jb.Ctx, func(ctx context.Context, batch []byte, end uint64) (bool, error) {
			return publish(ctx, p, batch, end)
		})
		if err == nil || s.Stale() || !p.Leads() || jb.Ctx.Err() != nil {
			return
		}
		if first {
			jb.Log.Warn("a stream cannot store which messages it has dropped; the node will try again",
				zap.String("stream", p.Stream().Name), zap.Error(err))
		}
		// Without an index the disk would fill, so the limits apply to whole segments, as in other streams.
		_, noMemoryForIndex := errors.AsType[*memory.FullError](err)
		if noMemoryForIndex && !s.Rules().KeepsWhenFull() && !s.Rules().Consumed() {
			if st := jb.Catalog.State().Streams[p.Stream().ID]; st != nil && jb.disk.MayDelete() {
				jb.retainLocal(p, sizeLimits(st.Retention))
			}
		}
		jb.Pause(streamrules.TendEvery)
	}
}

// StoreDropped makes the drops of package streamrules durable, in a stream that this node leads.
func (jb *Jobs) StoreDropped(st *catalog.Stream) error {
	if st == nil || !streamrules.RulesOf(st).Stores() {
		return nil
	}
	if jb.Clustered && !jb.CaughtUp.Load() {
		return errMayNotDelete
	}
	p, err := jb.replicas.Find(st.ID, 0)
	if err == nil {
		err = jb.LogOf(p).Rules().StoreDropped()
	}
	if _, full := errors.AsType[*memory.FullError](err); full { // no client can see what the stream holds
		return nil
	}
	return err
}

// BeforeUpdate prepares an update of a stream, or refuses it. If the update changes the stream's rules, the leader
// first stores what the old rules have dropped. If that fails, BeforeUpdate refuses only an update that would bring
// records back. With check, it stores nothing.
func (jb *Jobs) BeforeUpdate(ctx context.Context, st *catalog.Stream, u *catalog.StreamUpdate, check bool) error {
	note := streamnotes.NATS.In(u.Notes)
	sameFields := u.Retention == nil && u.KeepLatest == nil && u.Tiering == nil && u.Partitions == nil && !u.Seal &&
		!u.Uncompact
	sameNote := note == "" || note == streamnotes.NATS.In(st.Notes)
	if sameFields && sameNote {
		return nil
	}
	rules := streamrules.RulesOf(st)
	severalPartitions := u.Partitions != nil && *u.Partitions > 1
	if rules.Consumed() && (u.Tiering.Moves() || severalPartitions) {
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: "the stream removes the records that consumers have acked, so it can have neither tiered storage nor more partitions",
		}
	}
	if rules.TTL && u.Tiering.Moves() {
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: "the stream removes messages whose time to live is over (allow_msg_ttl), so it cannot have tiered storage",
		}
	}
	if rules.Trims() && u.Tiering.Moves() {
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: "the stream removes the older messages of each subject (max_msgs_per_subject), so it cannot have tiered storage",
		}
	}
	if !check && endsExpiry(st, u) {
		return jb.purgeExpired(ctx, st)
	}
	if check || !rules.Stores() {
		return nil
	}
	err := jb.replicas.AtLeader(ctx, st, 0, peer.AskStoreDropped, st.ID, nil)
	if err != nil && streamrules.Raises(st, u) { // with higher limits, the dropped records would return
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message: "the stream was not changed, because its leader could not store what its rules have dropped: " +
				err.Error(),
		}
	}
	return nil
}
