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
var ErrExpiryNotNoted = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 20 * time.Millisecond,
	Message:    "these are the first records with a time to live in this partition, which has to note that: send them again",
}

// ExpectExpiry starts to commit, in the background, that the partition has records that expire. It returns the error
// for the batch with those records: such batches are refused until the commit, because a new leader would not know of
// them. An event loop may call it.
func (p *Partition) ExpectExpiry() error {
	e := &p.Erasures
	if p.Tiered() {
		return errNoExpiry(p.Stream())
	}
	if e.notingExpiry.CompareAndSwap(false, true) {
		started := e.replicas.Requests.Go(func() {
			defer e.notingExpiry.Store(false)
			err := p.Raft.Control(erase.Expire())
			if err != nil && !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrClosed) {
				e.replicas.Log.Warn("a partition cannot note that its records expire",
					zap.String("stream", p.Stream().Name), zap.Error(err))
			}
		})
		if !started {
			e.notingExpiry.Store(false)
		}
	}
	return cmp.Or(p.CheckLeads(), error(ErrExpiryNotNoted))
}

// NoteExpiry commits that the partition has records that expire, and waits for the commit. It is for restored records.
// Their stream may have enabled tiered storage after they were written. The partition then moves nothing to object
// storage, like its source.
func (p *Partition) NoteExpiry() error {
	if p.Tier.State().Count > 0 {
		return errNoExpiry(p.Stream())
	}
	return p.Raft.Control(erase.Expire())
}

const (
	// ExpiryInterval is how often a replica removes expired records.
	ExpiryInterval = 5 * time.Minute
	// expiryDelay is how old the records of the active segment may get before it is sealed, so that expired ones can be
	// removed.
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
	if now.Sub(e.lastExpiry).Abs() < ExpiryInterval || !rs.disk.MayDelete() || !room {
		return
	}
	e.lastExpiry = now
	if keeper := p.Latest(); e.expiry == nil || e.keeper != keeper {
		e.expiry = erase.NewExpiry(p.Raft, keeper, rs.Yield)
		e.keeper = keeper
	}
	err := rs.expireBefore(p, now)
	expected := errors.Is(err, storage.ErrClosed) || errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrClosed)
	if err != nil && !expected && rs.Ctx.Err() == nil {
		p.TaskFailed("expiry", err)
	}
}

// expireBefore removes the records that have expired by now from the segments, after it has sealed those older than
// expiryDelay.
func (rs *Replicas) expireBefore(p *Partition, now time.Time) error {
	old, err := p.Raft.Log().FindTime(now.Add(-expiryDelay).UnixMilli())
	if err != nil {
		return err
	}
	old = max(old, p.Raft.AgedBelow(expiryDelay))
	const waitForFollowers = false
	// If it is not settled yet, the next call removes its records.
	if _, err := p.Raft.SettleBelow(min(old, p.Raft.HighWatermark()), waitForFollowers); err != nil {
		return err
	}
	// The log start stays, even if nothing is left of the oldest records. Otherwise, consumers that have not read them
	// would get an error.
	return p.Erasures.expiry.Run(now.UnixMilli())
}
