package latest

import (
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Erasing has the options of Erase, which say which records it removes.
type Erasing struct {
	// Below is the offset from which on all records stay. The caller has settled all entries below it
	// (raft.Partition.SettleBelow).
	Below storage.Offset
	// Has reports whether a segment has records for which Match returns true.
	Has func(storage.SettledSegment) (bool, error)
	// Match reports whether a record is to be erased. The record is valid only until Match returns.
	Match func(storage.Offset, *wire.Record) bool
	// Lost reports whether no replica has a good copy of corrupt records. Their bytes are then erased too, and their
	// offsets still read as corrupt. Default: corruption is an error.
	Lost func(*storage.CorruptError) bool
	// Guard is called before each rewrite, and its error ends Erase. If Guard is set, Erase makes other replicas wait
	// to copy records from this one, from before that call until the end of the rewrite. Default: copies continue.
	Guard func() error
}

// Erase removes the records that e matches, whether they are the newest of their key or not. It also removes all
// replaced records below e.Below, because one of them could otherwise become the newest of its key. When it returns
// nil, the segments have no such record any more.
func (k *Keeper) Erase(e Erasing) error {
	k.passing.Lock()
	defer k.passing.Unlock()
	_, err := k.pass(&e)
	// The leader caches the newest record of recent keys, to check conditions on keys, and those records may be erased.
	// Clear that cache only after the pass: conditions then rely on the directory, which must have dropped them too.
	k.part.ForgetKeys()
	return err
}

// choose marks the segments that the erasure has to rewrite. e may be nil.
func (e *Erasing) choose(segments []segmentStats) error {
	if e == nil {
		return nil
	}
	for i := range segments {
		s := &segments[i]
		if s.Base >= e.Below {
			break
		}
		s.damaged = false // if the segment is still corrupt, the erasure fails and waits for a repair
		has, err := e.Has(s.SettledSegment)
		if err != nil {
			return err
		}
		s.erases = has
		s.chosen = s.chosen || has || s.dead() > 0
	}
	return nil
}

// copyHints copies the hints for a corrupt range from the segment that contains it to noted. It returns false if that
// segment has no hints.
func (k *Keeper) copyHints(noted *hints, segments []storage.SettledSegment, damage *storage.CorruptError) bool {
	for _, s := range segments {
		if !s.Compacted || damage.Start < s.Base || damage.Start >= s.End {
			continue
		}
		b, err := k.part.Log().Hints(s.ID)
		if err != nil {
			return false
		}
		_, err = readHints(b, s.Base, s.End, func(key digest, p place) {
			if p.offset() >= damage.Start && p.offset() < damage.End {
				noted.add(key, p)
			}
		})
		return err == nil
	}
	return false
}
