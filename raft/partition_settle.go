package raft

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// entrySnapshots is how many snapshots a partition with settled records keeps, with the entries after them. There is
// one for each segment, so a follower that was away for a short time still gets entries.
const entrySnapshots = 3

// Settle settles old entries (storage.Log.Settle), so that Rewrite may remove records from them. Only streams that keep
// the newest records of each key call it. Unlike SettleBelow, it keeps the entries of the last segments.
//
// grace is how long a tombstone is kept at least, as Outlived measures it. A replica that was away for longer than half
// of that may have missed a tombstone, and would keep the deleted record. So it fetches all records again.
//
// Damaged entries can be repaired more easily before they are settled. So Settle first looks for damage, and calls
// damaged with it. If that returns true, nothing is settled. damaged may be nil.
func (p *Partition) Settle(grace time.Duration, damaged func(*storage.CorruptError) (wait bool)) error {
	p.group.grace.Store(int64(grace))
	infos := p.cfg.Log.Snapshots()
	if len(infos) <= entrySnapshots {
		return nil
	}
	to := infos[len(infos)-entrySnapshots].Index
	if damaged != nil {
		err := p.cfg.Log.Scan(p.cfg.Log.Bounds().First, to, func(storage.Entry) error { return nil })
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok && damaged(damage) {
			return nil
		}
	}
	return p.checkWrite("settling entries", p.cfg.Log.Settle(to))
}

// SettleBelow settles all entries with records below an offset, so that Rewrite may remove any of these records. All of
// them must be applied here. It also gives up the segments that lie below the log start.
//
// It returns false if the caller has to call it again a little later. If waitForFollowers is set, a leader also returns
// false while followers are about to get these entries. Otherwise these followers must fetch the records by offset,
// which interrupts them.
func (p *Partition) SettleBelow(to storage.Offset, waitForFollowers bool) (bool, error) {
	log := p.cfg.Log
	last, err := log.SealBelow(to)
	if err != nil {
		return false, p.checkWrite("sealing a segment", err)
	}
	// The log still has entries with such records. Entries can be settled only up to a snapshot, so take one.
	if log.Bounds().First <= last {
		r := p.group.current()
		if r == nil || p.group.Failed() != nil {
			return false, nil
		}
		if waitForFollowers && p.group.followersNeed(last) {
			return false, nil
		}
		p.group.takeSnapshot(r)
		infos := log.Snapshots()
		if len(infos) == 0 || infos[len(infos)-1].Index < last { // the last entries are not applied yet
			return false, nil
		}
		if err := log.Settle(infos[len(infos)-1].Index); err != nil {
			return false, p.checkWrite("settling entries", err)
		}
		if log.Bounds().First <= last { // a later snapshot has just replaced that one
			return false, nil
		}
	}
	return true, p.checkWrite("trimming the log", log.Trim(p.LocalStart()))
}

// followersNeed reports whether this node leads, and a follower that accepts entries still lacks some up to last.
func (g *Group) followersNeed(last storage.Index) bool {
	r := g.current()
	return r != nil && g.IsLeader() && slices.ContainsFunc(g.Members(), func(m Member) bool {
		return g.isResponsive(m) && m.Matched < last && !r.trans.followers.refuses(m.Server)
	})
}

// Importing reports whether this replica is fetching records that its leader cannot send as entries.
func (p *Partition) Importing() bool {
	if !p.group.importing.TryLock() {
		return true
	}
	p.group.importing.Unlock()
	return false
}

// Rewrite removes records from settled segments; see storage.Log.Rewrite. It returns the number of records that are
// left. Every replica does this for itself.
func (p *Partition) Rewrite(
	segments []storage.SettledSegment, what Thinning, pause func(bytes int64) error,
) (left uint64, err error) {
	how := storage.Rewriting{
		Entry: func(e storage.Entry, add func(storage.Entry) error) error {
			return what.Thin(e, func(part storage.Entry, records uint32) error {
				left += uint64(records)
				return add(part)
			})
		},
		Pause: pause,
	}
	if what.Damaged != nil {
		how.Damaged = func(damage *storage.CorruptError, add func(storage.Entry) error) error {
			return what.Damaged(damage, func(e storage.Entry) error {
				if e.Lost() {
					return add(e)
				}
				return how.Entry(e, add)
			})
		}
	}
	err = p.checkWrite("rewriting records", p.cfg.Log.Rewrite(segments, how))
	return left, err
}

// checkWrite adds to err what the partition was doing. If err is a failed write of the log, it also ends the group.
func (p *Partition) checkWrite(what string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("raft: %s of group %d: %w", what, p.cfg.ID, err)
	if errors.Is(err, storage.ErrFailed) {
		p.group.fail(err)
	}
	return err
}
