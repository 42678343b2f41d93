package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/broker/tier"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// tiering moves old records to the object store and reads them there. Package tier says in which steps.
type tiering struct {
	store objects.Store // nil: the node has no setting tiering.store
	cache *tier.Cache   // nil likewise

	problem atomic.Pointer[string]
	unread  atomic.Pointer[failedRead] // the last one
	unseen  atomic.Pointer[failedRead] // the last object that Release did not find

	moved, failures atomic.Uint64 // bytes that were moved; attempts that failed
}

// failedRead says why and when the store could not be read for a client.
type failedRead struct {
	why string
	at  time.Time
}

// failedReadLasts is how long a failed read counts as a problem. A client that still waits causes the next one sooner.
const failedReadLasts = 30 * time.Second

// whyUnread returns why readers wait for the store; "" if none does.
func (t *tiering) whyUnread(now time.Time) string {
	if last := t.unread.Load(); last != nil && now.Sub(last.at) < failedReadLasts {
		return last.why
	}
	return ""
}

// noteFailedRead remembers why a reader has to wait. Clients try again silently, so the node tells the operator. It logs only the first failure of
// a series.
func (n *Node) noteFailedRead(why string) {
	now := time.Now()
	if last := n.tiering.unread.Swap(&failedRead{why, now}); last == nil || now.Sub(last.at) >= failedReadLasts {
		n.log.Warn("readers of old records wait, because the node cannot read the object store", zap.String("error", why))
	}
}

// measure returns what metrics say, except for Stored.
func (t *tiering) measure() telemetry.Tiering {
	m := telemetry.Tiering{Moved: t.moved.Load(), MoveFailures: t.failures.Load(), Stuck: t.problem.Load() != nil}
	if t.cache != nil {
		m.Reads, m.ReadBytes, m.ReadFailures = t.cache.Reads()
	}
	return m
}

// tierReaders is how many cursors can wait for the store at the same time.
const tierReaders = 16

// tierTime bounds what the node does with one object, with all its attempts.
const tierTime = 2 * time.Minute

func (n *Node) openTiering() error {
	address := n.config().TieringStore
	if address == "" {
		return nil
	}
	store, err := objects.Open(address)
	if err != nil {
		return err
	}
	n.tiering.store, n.tiering.cache = store, tier.NewCache(n.ctx, store)
	return nil
}

// mayTier refuses a stream whose records shall move while this node has no store.
func (n *Node) mayTier(stream string, t *cluster.Tiering) error {
	if !t.Moves() || n.tiering.store != nil {
		return nil
	}
	return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q cannot move old records: give all nodes the same object store in their setting tiering.store first", stream)}
}

// tierPrefix begins the names of all objects of a partition. The number of a group is never used again, but that of a stream is if the stream is
// restored from a backup.
func (n *Node) tierPrefix(stream, group uint64) string {
	return fmt.Sprintf("%s/%d/%d/", n.identity.ClusterHex, stream, group)
}

// keepTiers moves old records of the partitions that this node leads, until the node stops. It also applies retention to streams with tiering:
// so nothing else moves the start of a partition while an object is made.
func (n *Node) keepTiers() {
	lowerPriority()
	for n.pause(n.config().KeepInterval) {
		var first error // one problem is enough: mostly all partitions have the same
		for _, p := range n.partitions.all() {
			st := n.catalog.State().Streams[p.stream().ID]
			if st == nil || st.Tiering == nil || st.Restoring || p.gone.Load() || !p.raft.IsLeader() {
				continue
			}
			n.retainTiered(p, st)
			err := n.tierPartition(p, st, first == nil)
			if err == nil || n.ctx.Err() != nil || errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrClosed) || errors.Is(err, storage.ErrClosed) {
				continue
			}
			n.tiering.failures.Add(1)
			if first == nil {
				first = fmt.Errorf("stream %s partition %d: %w", st.Name, p.number, err)
			}
		}
		n.noteTierProblem(cmp.Or(first, n.tiering.whyUnseen(time.Now())))
	}
}

// noteTierProblem remembers why old records do not move; nil: they do. It logs only what is new.
func (n *Node) noteTierProblem(err error) {
	if n.ctx.Err() != nil {
		return
	}
	before := n.tiering.problem.Load()
	if err == nil {
		if before != nil {
			n.tiering.problem.Store(nil)
			n.log.Info("old records move to the object store again")
		}
		return
	}
	text := err.Error()
	if before == nil || *before != text {
		n.log.Warn("old records stay on the disks of the nodes, because they cannot be moved to the object store; the node tries again", zap.Error(err))
	}
	n.tiering.problem.Store(&text)
}

// noteTiering says for an operator why old records stay on the disks; "" if nothing is wrong.
func (n *Node) noteTiering() string {
	if why := n.tiering.problem.Load(); why != nil {
		return "old records stay on the disks, because they cannot be moved to the object store: " + *why
	}
	return ""
}

// tierPartition moves records of a partition that this node leads. With up false the store has just failed, so it is not asked again.
func (n *Node) tierPartition(p *partition, st *cluster.Stream, up bool) error {
	state := p.tier.State()
	if state.End > p.raft.LocalStart() { // the node that led before has not come to this
		if err := p.raft.DeleteBelow(state.End); err != nil {
			return err
		}
	}
	if !up || len(state.Deleted) == 0 && !st.Tiering.Moves() {
		return nil
	}
	if n.tiering.store == nil {
		return tier.ErrNoStore
	}
	if err := n.removeDeleted(p, state); err != nil {
		return err
	}
	if !st.Tiering.Moves() || len(p.erasures.all()) > 0 { // records that are being erased must not get into the store
		return nil
	}
	if p.erasures.expire.Load() {
		return errors.New("it has records with a time to live, which have to stay on the nodes: turn tiering off for this stream, or copy its other records to a new one")
	}
	old := raft.Retention{Bytes: int64(min(st.Tiering.Bytes, 1<<62))}
	if st.Tiering.After > 0 {
		old.Since = n.config().Clock().Add(-st.Tiering.Age())
	}
	to, err := p.raft.Exceeds(old)
	if err != nil {
		return err
	}
	for from := p.raft.LocalStart(); from < to && n.ctx.Err() == nil; from = p.raft.LocalStart() {
		if err := n.moveChunk(p, from, to); err != nil {
			return err
		}
	}
	return nil
}

// moveChunk moves records from the log to the store, beginning with the first. See package tier.
func (n *Node) moveChunk(p *partition, from, to storage.Offset) error {
	if s := p.tier.State(); len(s.Chunks) > 0 && s.End != from {
		return fmt.Errorf("the store has the records below offset %d, and the log begins at %d", s.End, from)
	}
	chunk, data, err := tier.Make(p.raft.Log(), from, to, time.Now())
	if err != nil {
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
			n.foundDamage(p, damage)
		}
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, tierTime)
	defer cancel()
	if err := tier.Store(ctx, n.tiering.store, p.tier.Object(&chunk), data); err != nil {
		return err
	}
	if err := n.seenByReplicas(ctx, p, chunk); err != nil {
		_ = n.tiering.store.Delete(ctx, p.tier.Object(&chunk)) // the partition will never have it
		return err
	}
	if err := p.raft.Control(tier.Add(chunk)); err != nil {
		return err // if it was committed nevertheless, the next leader goes on
	}
	if added := p.tier.State().Find(from); added == nil || *added != chunk {
		_ = n.tiering.store.Delete(ctx, p.tier.Object(&chunk)) // the partition will never have it
		return fmt.Errorf("offsets %d to %d were moved by another node meanwhile", chunk.First, chunk.End-1)
	}
	n.tiering.moved.Add(uint64(chunk.Bytes))
	return p.raft.DeleteBelow(chunk.End)
}

// removeDeleted removes the objects of chunks that retention has deleted.
func (n *Node) removeDeleted(p *partition, state *tier.State) error {
	if len(state.Deleted) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(n.ctx, tierTime)
	defer cancel()
	for i := range state.Deleted {
		if err := n.tiering.store.Delete(ctx, p.tier.Object(&state.Deleted[i])); err != nil {
			return err
		}
	}
	return p.raft.Control(tier.Removed(state.Deleted[len(state.Deleted)-1].End))
}

// retainTiered applies the stream's retention to a partition that this node leads. The oldest records go first, so those in the store.
func (n *Node) retainTiered(p *partition, st *cluster.Stream) {
	if !n.mayDelete() {
		return
	}
	now := time.Time{}
	if trusted := n.trusted.Load(); trusted != nil {
		now = *trusted
	}
	keep := retentionOf(st, now)
	state := p.tier.State()
	if keep == (raft.Retention{}) {
		return
	}
	local := p.raft.Log().Bounds()
	if len(state.Chunks) > 0 && local.Start < state.End {
		keep.Bytes = 0 // the log still has records that are in the store, and they would count twice
	}
	left := state.Bytes() + local.Bytes
	to, kept := storage.Offset(0), len(state.Chunks)
	for _, c := range state.Chunks {
		left -= c.Bytes
		records := uint64(p.raft.HighWatermark() - c.End)
		if !(keep.Bytes > 0 && left >= keep.Bytes || keep.Records > 0 && records >= keep.Records || !keep.Since.IsZero() && c.Time < keep.Since.UnixMilli()) {
			break
		}
		to = c.End
		kept--
	}
	if to > 0 {
		consumersOf(p).countLost(state.Chunks[0].First, to)
		if err := p.raft.Control(tier.Delete(to)); err != nil {
			n.retentionFailed(p, err)
			return
		}
	}
	if kept == 0 && p.raft.LocalStart() >= state.End {
		n.retainLocal(p, keep)
	}
}

// removeTiers removes all objects of a stream that is purged.
func (n *Node) removeTiers(st *cluster.Stream) error {
	if st.Tiering == nil {
		return nil
	}
	if n.tiering.store == nil {
		return tier.ErrNoStore
	}
	for i := range st.Partitions {
		for o, err := range n.tiering.store.List(n.ctx, n.tierPrefix(st.ID, st.Partitions[i].Group), "") {
			if err == nil {
				err = n.tiering.store.Delete(n.ctx, o.Name)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// listedBytes returns the size of the objects of each partition of a stream; nil if the store does not tell.
func (n *Node) listedBytes(ctx context.Context, st *cluster.Stream) []uint64 {
	if n.tiering.store == nil {
		return nil
	}
	sizes := make([]uint64, len(st.Partitions))
	for i := range st.Partitions {
		for o, err := range n.tiering.store.List(ctx, n.tierPrefix(st.ID, st.Partitions[i].Group), "") {
			if err != nil {
				return nil
			}
			sizes[i] += uint64(o.Size)
		}
	}
	return sizes
}

// findTime returns the offset of the first record that the broker received at ms or later. It may read the disk, or the object store.
func (p *partition) findTime(ms uint64) (storage.Offset, error) {
	at, ok, err := p.tier.FindTime(int64(min(ms, 1<<62)))
	if ok || err != nil {
		return at, err
	}
	return p.raft.Log().FindTime(int64(min(ms, 1<<62)))
}

// tiered reports whether records of the partition may be in the object store, now or soon. The partition can know it before the catalog of this
// node does.
func (p *partition) tiered() bool { return p.stream().Tiering != nil || p.tier.State().Count > 0 }

// distant reports whether the cursor's next read waits for the object store.
func (c *cursor) distant() bool {
	if first, ok := c.part.tier.First(); !ok || c.releasing || c.located && c.next < uint64(first) {
		return false
	}
	return !c.located || c.next < uint64(c.part.raft.LocalStart())
}

// findOlder reads again after the replica has given up the records at the cursor's position. If the replica was far behind its leader, it may
// not know yet that they are in the object store. So it first asks the leader.
func (c *cursor) findOlder(err error) error {
	if !c.part.tiered() || !c.part.replicated() || c.part.raft.IsLeader() {
		return err
	}
	if err := c.session.node.confirm(c.session.node.ctx, []*partition{c.part}); err != nil {
		return err
	}
	if !c.part.tier.Has(storage.Offset(c.next)) {
		return err
	}
	return c.readFrame()
}

// tierError is the error of a client whose records are in the object store and cannot be read there; nil if err has another reason.
func (n *Node) tierError(where string, err error) *wire.Error {
	damage, damaged := errors.AsType[*tier.DamageError](err)
	switch {
	case damaged:
		n.metrics.DamagedForReader()
		n.log.Error("a reader met damaged records in the object store", zap.Error(err))
		return &wire.Error{Code: wire.CodeDataLoss, Value: uint64(damage.Chunk.End), Message: where + ": " + damage.Error()}
	case errors.Is(err, tier.ErrNoStore), errors.Is(err, objects.ErrRefused), errors.Is(err, objects.ErrUnavailable), errors.Is(err, objects.ErrNotFound), errors.Is(err, context.Canceled):
		if !errors.Is(err, context.Canceled) {
			n.noteFailedRead(where + ": " + err.Error())
		}
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: where + ": " + err.Error()}
	}
	return nil
}

// errNoErasure refuses to erase single records of a stream whose records may be in the object store.
func errNoErasure(st *cluster.Stream) error {
	return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q moves old records to an object store, where single records cannot be erased: "+
		"lower its limits to delete the oldest records, or copy what shall stay to another stream and purge this one", st.Name)}
}

// errNoExpiry refuses records with a time to live for the same reason.
func errNoExpiry(st *cluster.Stream) error {
	return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q moves old records to an object store, so single records cannot expire: "+
		"publish without a time to live, and limit the age of all records with --max-age", st.Name)}
}
