package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Tiering is the node's state for tiered storage, which moves old records to the object store and reads them from
// there. Package tier describes the steps.
type Tiering struct {
	Store objects.Store // nil: the node has no setting tiering.store
	cache *tier.Cache   // nil if Store is nil

	Problem atomic.Pointer[string]     // why old records do not move; nil if they do
	unread  atomic.Pointer[failedRead] // the last read for a client that failed
	unseen  atomic.Pointer[failedRead] // the last object that Release did not find

	Moved, Failures atomic.Uint64 // bytes that were moved; attempts that failed
}

// failedRead says why and when the store could not be read for a client.
type failedRead struct {
	why string
	at  time.Time
}

const (
	// FailedReadLasts is how long a failed read counts as a problem. A client that still waits causes the next one
	// sooner.
	FailedReadLasts = 30 * time.Second
	// SlowRead is how long a read may wait before it counts as a problem. The read fails much later, and until then its
	// reader would seem to be stuck.
	SlowRead = 5 * time.Second
)

// WhyUnmoved returns why old records stay on the disks; "" if nothing is wrong.
func (t *Tiering) WhyUnmoved() string {
	if why := t.Problem.Load(); why != nil {
		return *why
	}
	return ""
}

// WhyUnread returns why readers wait for the store; "" if none does.
func (t *Tiering) WhyUnread(now time.Time) string {
	if last := t.unread.Load(); last != nil && now.Sub(last.at) < FailedReadLasts {
		return last.why
	}
	if t.cache != nil && t.cache.Waited(now) >= SlowRead {
		return fmt.Sprintf("a read has had no answer for %s", SlowRead)
	}
	return ""
}

// LastFailedRead returns when a read for a client last failed; the zero time if none has.
func (t *Tiering) LastFailedRead() time.Time {
	if last := t.unread.Load(); last != nil {
		return last.at
	}
	return time.Time{}
}

// noteFailedRead remembers why a read from the object store failed. Clients retry silently, so the node logs it for the
// operator, but only the first failure of a series.
func (rs *Replicas) noteFailedRead(why string) {
	now := time.Now()
	last := rs.Tiering.unread.Swap(&failedRead{why: why, at: now})
	if last == nil || now.Sub(last.at) >= FailedReadLasts {
		rs.Log.Warn("readers of old records wait, because the node cannot read from object storage",
			zap.String("error", why))
	}
}

// Measure returns the metrics of tiered storage. The caller fills in the field Stored.
func (t *Tiering) Measure() telemetry.Tiering {
	m := telemetry.Tiering{Moved: t.Moved.Load(), MoveFailures: t.Failures.Load(), Stuck: t.Problem.Load() != nil}
	if t.cache != nil {
		m.Reads, m.ReadBytes, m.ReadFailures = t.cache.Reads()
	}
	return m
}

// OpenTiering opens the object store for tiered storage, if one is configured.
func (rs *Replicas) OpenTiering() error {
	address := rs.Config().TieringStore
	if address == "" {
		return nil
	}
	store, err := objects.Open(address)
	if err != nil {
		return err
	}
	rs.Tiering.Store = store
	rs.Tiering.cache = tier.NewCache(rs.Ctx, store)
	return nil
}

// MayTier returns an error if a stream's settings would move records to the object store, and this node has no store.
func (rs *Replicas) MayTier(stream string, t *catalog.Tiering) error {
	if !t.Moves() || rs.Tiering.Store != nil {
		return nil
	}
	return &wire.Error{
		Code:   wire.CodeUnsupported,
		Stream: stream,
		Message: fmt.Sprintf(
			"stream %q cannot move old records: give all nodes the same object storage in their setting tiering.store first", stream),
	}
}

// tierPrefix returns the prefix of the names of a partition's objects. It includes the ID of the Raft group, which is
// never reused. The ID of a stream is reused if the stream is restored from a backup.
func (rs *Replicas) tierPrefix(stream, group uint64) string {
	return fmt.Sprintf("%s/%d/%d/", rs.Identity.ClusterHex, stream, group)
}

// removeTiers removes all objects of a stream that is purged.
func (rs *Replicas) removeTiers(st *catalog.Stream) error {
	if st.Tiering == nil {
		return nil
	}
	if rs.Tiering.Store == nil {
		return tier.ErrNoStore
	}
	for i := range st.Partitions {
		for o, err := range rs.Tiering.Store.List(rs.Ctx, rs.tierPrefix(st.ID, st.Partitions[i].Group), "") {
			if err == nil {
				err = rs.Tiering.Store.Delete(rs.Ctx, o.Name)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// ListedBytes returns the size of the objects of each partition of a stream, or nil if the store cannot be listed.
func (rs *Replicas) ListedBytes(ctx context.Context, st *catalog.Stream) []uint64 {
	if rs.Tiering.Store == nil {
		return nil
	}
	sizes := make([]uint64, len(st.Partitions))
	for i := range st.Partitions {
		for o, err := range rs.Tiering.Store.List(ctx, rs.tierPrefix(st.ID, st.Partitions[i].Group), "") {
			if err != nil {
				return nil
			}
			sizes[i] += uint64(o.Size)
		}
	}
	return sizes
}

// findTime returns the offset of the first record that the broker received at ms or later. It may read the disk, or the
// object store.
func (p *Partition) findTime(ms uint64) (uint64, error) {
	// The oldest records are in object storage, so search there first. min keeps ms within an int64.
	at, ok, err := p.Tier.FindTime(int64(min(ms, 1<<62)))
	if !ok && err == nil {
		at, err = p.Raft.Log().FindTime(int64(min(ms, 1<<62)))
	}
	return uint64(at), p.ReadError(p.Start(), err)
}

// InStore reports whether a read at an offset waits for the object store.
func (p *Partition) InStore(offset uint64) bool {
	return offset < uint64(p.Raft.LocalStart()) && p.Tier.Has(storage.Offset(offset))
}

// Tiered reports whether records of the partition may be in the object store, now or soon. The partition can know it
// before the catalog of this node does.
func (p *Partition) Tiered() bool { return p.Stream().Tiering != nil || p.Tier.State().Count > 0 }

// ErrNoErasure refuses to erase single records of a stream whose records may be in the object store.
func ErrNoErasure(st *catalog.Stream) error {
	return &wire.Error{
		Code: wire.CodeUnsupported,
		Message: fmt.Sprintf("stream %q moves old records to object storage, where single records cannot be erased: "+
			"lower its limits to delete the oldest records, or copy what shall stay to another stream and purge this one", st.Name),
	}
}

// errNoExpiry refuses records with a time to live in a stream with tiered storage, because objects are never rewritten.
func errNoExpiry(st *catalog.Stream) error {
	return &wire.Error{
		Code: wire.CodeUnsupported,
		Message: fmt.Sprintf("stream %q moves old records to object storage, so single records cannot expire: "+
			"publish without a time to live, and limit the age of all records with --max-age", st.Name),
	}
}
