package latest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Replicas differ in which old records they still have, so a corrupt segment that Pass has written cannot simply be
// filled with what another replica has there. That may include a value whose tombstone is already gone here, and the
// key would come back. But the hints of the segment say which records it had. Repair fetches exactly these, as far as
// they are still needed.

// ErrNoHints means that it is unknown which records a corrupt segment had.
var ErrNoHints = errors.New("latest: the segment has no hints")

// errErasedElsewhere restarts a repair that has added keys to lagWindow.erased, because the other replica lacks their
// records. The repair may have kept older records of these keys already.
var errErasedElsewhere = errors.New("latest: the other replica has erased a record within the compaction lag")

// Repair repairs the segment that holds the record at the offset at, if a Pass has written it. It returns the offsets
// of the segment. The other replica may lack any record below the offset erased, because that was erased or has
// expired.
//
// Errors: storage.ErrNotFound for any other segment; ErrNoHints; an error that wraps the *storage.CorruptError if the
// other replica lacks a record too; those of Config.Fetch.
func (k *Keeper) Repair(at, erased storage.Offset) (from, to storage.Offset, err error) {
	k.passing.Lock()
	defer k.passing.Unlock()
	dir, err := k.advance()
	if err != nil {
		return 0, 0, err
	}
	parts, graceEnd, err := k.surveySegments(dir)
	if err != nil {
		return 0, 0, err
	}
	for i, p := range parts {
		if at < p.Base || at >= p.End || !p.Compacted {
			continue
		}
		if k.cfg.Fetch == nil {
			break
		}
		lag, err := k.findLagWindow(parts, nil)
		for again := err == nil; again; again = errors.Is(err, errErasedElsewhere) {
			lost := &lostRecords{keeper: k, segment: p.SettledSegment, erasedBelow: erased}
			_, err = k.rewrite(dir, parts[i:i+1], graceEnd, lag, keysBefore(parts[:i]), nil, lost)
		}
		if errors.Is(err, storage.ErrNotFound) {
			// Not ErrNotFound: the next attempt may succeed.
			return 0, 0, fmt.Errorf("latest: retention has changed the segments: %v", err)
		} else if err != nil {
			return 0, 0, err
		}
		delete(k.damaged, p.ID)
		// If the directory has skipped corrupt records of this segment, it must be built again.
		if unread := dir.unreadFrom(p.Base); len(unread) > 0 && unread[0].Start < p.End {
			k.reset()
		}
		return p.Base, p.End, nil
	}
	return 0, 0, fmt.Errorf("%w: no rewritten segment has offset %d", storage.ErrNotFound, at)
}

// Refill repairs a settled segment without hints. It calls fill, which copies all records that another replica has in
// the corrupt ranges. That is correct only if no replica can have dropped a tombstone from the first such range on,
// that is, within the grace time.
//
// Errors: ErrNoHints if the records are too old for that; those of fill.
func (k *Keeper) Refill(s storage.SettledSegment, fill func() error) (err error) {
	k.Refresh(func() bool {
		// Find the last record before the corruption. If there is none, no old value can come back.
		at := s.Base
		stamp := s.LastRecord
		noteEntry := func(e storage.Entry) error {
			at = e.Base
			stamp = e.Time
			return nil
		}
		for _, earlier := range k.part.Log().Settled() {
			if earlier.End <= s.Base && earlier.LastRecord > 0 {
				at = earlier.Base
				stamp = earlier.LastRecord
			}
		}
		_ = k.part.Log().Look(s.ID, noteEntry) // it ends at the damage
		err = ErrNoHints
		if !k.part.Outlived(at, stamp, k.cfg.Grace) {
			err = fill()
		}
		return err == nil
	})
	return err
}

// makeHints makes the hints of a segment that has none, because another replica has sent it. Without them, it could not
// be repaired.
func (k *Keeper) makeHints(s storage.SettledSegment) (b []byte, n content, err error) {
	var noted hints
	err = k.part.Log().Look(s.ID, func(e storage.Entry) error {
		return raft.Records(e, func(o storage.Offset, r *wire.Record) {
			n.records++
			noted.add(digestOf(KeyOf(r)), placeOf(o, Deletes(r)))
		})
	})
	if err != nil {
		return nil, n, err
	}
	b = noted.encode(n)
	err = k.part.Log().SaveHints(s.ID, b)
	if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrTooLarge) {
		return nil, n, fmt.Errorf("latest: saving the hints of a segment: %w", err)
	}
	return b, n, nil
}

// lostRecords fetches the records of a segment's corrupt ranges from another replica, during a repair.
type lostRecords struct {
	keeper         *Keeper
	segment        storage.SettledSegment
	erasedBelow    storage.Offset  // the other replica may have erased any record below this offset
	lostEverywhere []storage.Entry // the ranges of which no replica has a good copy
	// wanted has the records that the hints list, and that are not back yet. It is nil outside corrupt ranges.
	wanted map[storage.Offset]lostRecord
}

type lostRecord struct {
	key   digest
	place place
}

// fetching reports whether a corrupt range is being filled. l may be nil.
func (l *lostRecords) fetching() bool { return l != nil && l.wanted != nil }

// mayBeErased reports whether the other replica may lack a record because it has removed it.
func (l *lostRecords) mayBeErased(o storage.Offset) bool {
	has := func(e storage.Entry) bool { return e.Base <= o && o < e.Base+storage.Offset(e.Records) }
	return o < l.erasedBelow && !slices.ContainsFunc(l.lostEverywhere, has)
}

// take reports whether the record was in the damaged range, and notes that it is back.
func (l *lostRecords) take(o storage.Offset, key digest) bool {
	if w, ok := l.wanted[o]; !ok || w.key != key {
		return false
	}
	delete(l.wanted, o)
	return true
}

// fetch fills a corrupt range with records of another replica. mayBeMissing reports whether a record is no longer
// needed, so that it does no harm if the other replica lacks it.
func (l *lostRecords) fetch(
	damage *storage.CorruptError, add func(storage.Entry) error, mayBeMissing func(digest, place) bool,
) error {
	b, err := l.keeper.part.Log().Hints(l.segment.ID)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoHints, damage)
	}
	l.wanted = make(map[storage.Offset]lostRecord)
	defer func() { l.wanted = nil }()
	_, err = readHints(b, l.segment.Base, l.segment.End, func(key digest, p place) {
		if p.offset() >= damage.Start && p.offset() < damage.End {
			l.wanted[p.offset()] = lostRecord{key: key, place: p}
		}
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoHints, damage)
	}
	if len(l.wanted) == 0 {
		return nil
	}
	entries, err := l.keeper.cfg.Fetch(damage.Start, damage.End)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Lost() {
			l.lostEverywhere = append(l.lostEverywhere, e)
			continue
		}
		if err := add(e); err != nil {
			return err
		}
	}
	for o, w := range l.wanted {
		if !mayBeMissing(w.key, w.place) {
			return fmt.Errorf("latest: the other replica lacks the record at offset %d too, at least for now: %w", o,
				damage)
		}
	}
	return nil
}
