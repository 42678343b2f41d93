package replica

import (
	"errors"
	"hash/maphash"
	"math"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// LearnKeys updates the partition's directory of keys in the background, unless an update is running.
func (rs *Replicas) LearnKeys(p *Partition) { rs.readKeysInBackground(p, p.Latest().Advance) }

// CheckKey handles a conditional write to a key whose newest record may be in a corrupt range (latest.Keeper.Find). If
// that range is known to be lost, it returns the error. Otherwise it starts a goroutine that finds out, and that
// transfers the leadership if another replica has a good copy. It does not block.
func (p *Partition) CheckKey(key []byte, subject string, damage *storage.CorruptError) (lost error) {
	if known := p.lostKeys.Load(); known != nil && known.End == uint64(damage.End) {
		return known
	}
	key = slices.Clone(key)
	p.replicas.readKeysInBackground(p, func() error {
		_, _, err := p.History(key, subject, latest.Page{Count: 1, MaxBytes: 1})
		p.YieldIfDamaged(err)
		if gap := AsReadError(err); gap.Why == Lost {
			p.lostKeys.Store(&gap)
		}
		return err
	})
	return nil
}

// readKeysInBackground runs read in a goroutine and logs its error. A partition has at most one such goroutine.
func (rs *Replicas) readKeysInBackground(p *Partition, read func() error) {
	if !p.readingKeys.CompareAndSwap(false, true) {
		return
	}
	started := rs.Requests.Go(func() {
		defer p.readingKeys.Store(false)
		if err := rs.Guarded(read); err != nil && !errors.Is(err, storage.ErrClosed) {
			rs.Log.Warn("the keys of a partition cannot be read",
				zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
		}
	})
	if !started {
		p.readingKeys.Store(false)
	}
}

// KeySeed is the seed for hashes of keys. The hashes never leave this node.
var KeySeed = maphash.MakeSeed()

// History, CachedHistory and Newest read through latest.Keeper. They leave out the records of unfinished erasures, and
// return the same errors as a Reader.

// History returns one page of the records of a key, and the position of the next page; see latest.Keeper.Read.
func (p *Partition) History(key []byte, subject string, page latest.Page) (runs []*wire.Run, next uint64, err error) {
	if _, err := p.awaitMissedChanges(); err != nil {
		return nil, 0, err
	}
	v := p.viewFrom(0)
	stored, older, err := p.Latest().Read(key, subject, page)
	for i := 0; i < len(stored) && err == nil; i++ {
		run := *stored[i] // others may have it from the cache
		err = v.applyToKeyRun(&run, p.Scattered())
		if err == nil && p.pastMaxAge(&run) {
			err = expireValue(&run)
		}
		if len(run.Batches) > 0 {
			runs = append(runs, &run)
		}
	}
	return runs, uint64(older), p.keysError(p.Start(), err)
}

// CachedHistory returns records of a key from the cache, or false if the caller must use History. An event loop may
// call it.
func (p *Partition) CachedHistory(key []byte, subject string, count int) (runs []*wire.Run, ok bool) {
	if p.hasMissedChanges() || p.Erasures.Unfinished() {
		return nil, false
	}
	runs, ok = p.Latest().GetCached(key, subject, count)
	if !ok {
		return runs, false
	}
	mayHaveExpired := p.Erasures.Expire.Load() && p.Scattered() // only History turns such values into tombstones
	return runs, !mayHaveExpired && !slices.ContainsFunc(runs, p.pastMaxAge)
}

// Newest lists the newest records of the keys from an offset on; see latest.Keeper.List.
func (p *Partition) Newest(from uint64, what latest.Listing) (runs []wire.Run, next, high uint64, err error) {
	if _, err := p.awaitMissedChanges(); err != nil {
		return nil, from, p.High(), err
	}
	// The listing stops before the next range that a recovery has skipped. The next call begins there, and gets the
	// error.
	limit, err := p.limitBeforeLoss(max(from, p.Start()), math.MaxUint64)
	if err != nil {
		return nil, from, p.High(), err
	}
	v := p.viewFrom(from)
	runs, end, top, err := p.Latest().List(storage.Offset(from), what)
	for i := 0; i < len(runs) && err == nil; i++ {
		err = v.applyToKeyRun(&runs[i], p.Scattered())
	}
	runs = slices.DeleteFunc(runs, func(r wire.Run) bool {
		return len(r.Batches) == 0 || r.Base >= limit || p.pastMaxAge(&r)
	})
	return runs, min(uint64(end), limit), uint64(top), p.keysError(from, err)
}

// keysError does what ReadError does, for a reader of keys. Such a reader may need any of the corrupt records, so they
// count as lost only if all of them are.
func (p *Partition) keysError(at uint64, err error) error {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	// Walk through the corrupt range, one lost piece after the other. Stop at a piece that may be repaired, or at the
	// last one.
	for {
		readErr := p.ReadError(at, err)
		gap := AsReadError(readErr)
		if !ok || gap.Why != Lost || gap.End >= uint64(damage.End) {
			return readErr
		}
		at = gap.End
	}
}
