package raft

import (
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Consumers' commits and acks, and elections, add entries without records to the log: bookkeeping. Once a snapshot
// covers such an entry, only a follower that lags needs it. Retention never reaches it in a partition that gets few
// records. So when there is too much, each replica settles these entries (it stops serving them to followers, who get
// the snapshot instead), and rewrites the segments without them.

// maxCountBytes is how many bytes one call of CountBookkeeping scans, of segments whose index has no count. Older
// segments count as records until a later call reaches them.
const maxCountBytes = 256 << 20

// CountBookkeeping counts the bookkeeping bytes of the log, so that a size limit can exclude them
// (storage.Log.RecordBytes). It may read the disk.
func (p *Partition) CountBookkeeping() {
	if _, err := p.cfg.Log.CountBookkeeping(maxCountBytes); err != nil && !errors.Is(err, storage.ErrClosed) {
		p.group.logger.Warn("a segment cannot be read, so all its bytes count for the size limit", zap.Error(err))
	}
}

// SettleBookkeeping settles the entries that the newest snapshot covers, if their segments have more than allowed bytes
// of bookkeeping, and reports whether it did. A leader postpones this while followers still lack these entries, until
// there are twice as many bytes.
func (p *Partition) SettleBookkeeping(allowed int64) (bool, error) {
	snapshots := p.cfg.Log.Snapshots()
	if len(snapshots) == 0 {
		return false, nil
	}
	last := snapshots[len(snapshots)-1].Index
	bytes := int64(0)
	for _, u := range p.cfg.Log.Usage() {
		if u.Last <= last {
			bytes += u.Bookkeeping
		}
	}
	if bytes <= allowed {
		return false, nil
	}
	if bytes <= 2*allowed && p.group.followersNeed(last) {
		return false, nil
	}
	return true, p.checkWrite("settling entries", p.cfg.Log.Settle(last))
}

// DropBookkeeping rewrites a segment only if more than 1/minBookkeepingShare of it is bookkeeping.
const minBookkeepingShare = 16

// DropBookkeeping rewrites settled segments without their bookkeeping, if allowed returns true for the segment. All records
// stay. It merges only segments without records, so that retention can still delete in the same steps.
//
// Errors: those of Rewrite.
func (p *Partition) DropBookkeeping(allowed func(storage.SettledSegment) bool, pause func(bytes int64) error) error {
	worth := make(map[uint64]bool)
	for _, u := range p.cfg.Log.Usage() {
		worth[u.ID] = u.Bookkeeping > u.Bytes/minBookkeepingShare
	}
	keepAll := Thinning{
		All:  true,
		Keep: func(storage.Offset, *wire.Record) bool { return true },
		Damaged: func(c *storage.CorruptError, _ func(storage.Entry) error) error {
			if c.Start == c.End { // only bookkeeping is corrupt
				return nil
			}
			return c
		},
	}
	for rest := p.cfg.Log.Settled(); len(rest) > 0; {
		// rest[:n] is the next segment and, if it has no records, the following ones without records.
		n := 1
		for n < len(rest) && rest[n].End == rest[0].Base {
			n++
		}
		hasMuch := func(s storage.SettledSegment) bool { return worth[s.ID] }
		if slices.ContainsFunc(rest[:n], hasMuch) && allowed(rest[0]) {
			if _, err := p.Rewrite(rest[:n], keepAll, pause); err != nil {
				return err
			}
		}
		rest = rest[n:]
	}
	return nil
}
