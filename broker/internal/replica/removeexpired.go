package replica

import (
	"cmp"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ErrExpiryNotNoted refuses a batch until ExpectExpiry has taken effect.
var ErrExpiryNotNoted = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 20 * time.Millisecond,
	Message: "these are the first records with a time to live in this partition, which has to note that: send them again"}

// ExpectExpiry has the partition note that it has records that expire. Until that is committed, their batches are refused: a new leader would not know
// of them. It runs on a loop.
func (p *Partition) ExpectExpiry() error {
	e := &p.Erasures
	if p.Tiered() {
		return errNoExpiry(p.Stream())
	}
	if e.asking.CompareAndSwap(false, true) && !e.replicas.Requests.Go(func() {
		defer e.asking.Store(false)
		if err := p.Raft.Control(erase.Expire()); err != nil && !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrClosed) {
			e.replicas.Log.Warn("a partition cannot note that its records expire", zap.String("stream", p.Stream().Name), zap.Error(err))
		}
	}) {
		e.asking.Store(false)
	}
	return cmp.Or(p.CheckLeads(), error(ErrExpiryNotNoted))
}

// NoteExpiry does what ExpectExpiry does for records that are restored, and waits until it is committed. Their stream may have got tiering after them.
// The partition then moves nothing to the store, as its source did.
func (p *Partition) NoteExpiry() error {
	if p.Tier.State().Count > 0 {
		return errNoExpiry(p.Stream())
	}
	return p.Raft.Control(erase.Expire())
}

const (
	// expiryInterval is how often a replica removes expired records.
	expiryInterval = 5 * time.Minute
	// expiryDelay is how old the records of a segment get before the segment is sealed for that.
	expiryDelay = time.Hour
)

// ExpireRecords removes expired records from one replica. now is the time by a clock that is trusted.
func (rs *Replicas) ExpireRecords(p *Partition, now time.Time) {
	e := &p.Erasures
	if !e.Expire.Load() {
		return
	}
	e.expiring.Lock()
	defer e.expiring.Unlock()
	room := rs.disk.Space.RoomToRewrite(min(p.Raft.Log().Bounds().Bytes, rs.Config().SegmentBytes))
	if now.Sub(e.expired).Abs() < expiryInterval || !rs.disk.MayDelete() || !room {
		return
	}
	e.expired = now
	if keeper := p.Latest(); e.expiry == nil || e.keeper != keeper {
		e.expiry = erase.NewExpiry(p.Raft, keeper, rs.Yield)
		e.keeper = keeper
	}
	err := rs.expireBefore(p, now)
	if err != nil && rs.Ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) && !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrClosed) {
		p.TaskFailed("expiry", err)
	}
}

func (rs *Replicas) expireBefore(p *Partition, now time.Time) error {
	old, err := p.Raft.Log().FindTime(now.Add(-expiryDelay).UnixMilli())
	if err != nil {
		return err
	}
	old = max(old, p.Raft.AgedBelow(expiryDelay))
	if _, err := p.Raft.SettleBelow(min(old, p.Raft.HighWatermark()), false); err != nil { // if it is not settled yet, the next call removes its records
		return err
	}
	// The log start stays, even if nothing is left of the oldest records. Otherwise, consumers that have not read them would get an error.
	return p.Erasures.expiry.Run(now.UnixMilli())
}
