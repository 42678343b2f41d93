package latest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Replicas differ in which old records they still have, so a damaged segment that Pass has written cannot simply be filled with what another
// replica has there. That may include a record whose deletion is already gone here: the key would come back. But the hints of the segment
// say which records it had. Repair brings back exactly these, as far as they are still needed.

// ErrNoHints means that nobody knows what was in a damaged segment.
var ErrNoHints = errors.New("latest: the segment has no hints")

// errErasedElsewhere restarts a repair that has added keys to lagging.erased, because the other replica lacks their
// records. The repair may have kept older records of these keys already.
var errErasedElsewhere = errors.New("latest: the other replica has erased a record within the compaction lag")

// Repair repairs the segment that holds the record at an offset, if a Pass has written it. It returns the offsets of the segment. The other
// replica may have removed any record below erased, because it was erased or has expired.
//
// Errors: storage.ErrNotFound for any other segment; ErrNoHints; an error that wraps the *storage.CorruptError if the other replica lacks a
// record too; those of Config.Fetch.
func (k *Keeper) Repair(at, erased storage.Offset) (from, to storage.Offset, err error) {
	k.passing.Lock()
	defer k.passing.Unlock()
	dir, err := k.advance()
	if err != nil {
		return 0, 0, err
	}
	parts, over, err := k.parts(dir)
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
		lag, err := k.lagging(parts, nil)
		for again := err == nil; again; again = errors.Is(err, errErasedElsewhere) {
			lost := &lostRecords{keeper: k, segment: p.SettledSegment, erased: erased}
			_, err = k.rewrite(dir, parts[i:i+1], over, lag, keysBefore(parts[:i]), nil, lost)
		}
		if errors.Is(err, storage.ErrNotFound) {
			return 0, 0, fmt.Errorf("latest: retention has changed the segments: %v", err) // not ErrNotFound: the next attempt may succeed
		} else if err != nil {
			return 0, 0, err
		}
		delete(k.damaged, p.ID)
		if unread := dir.unreadFrom(p.Base); len(unread) > 0 && unread[0].Start < p.End {
			k.reset()
		}
		return p.Base, p.End, nil
	}
	return 0, 0, fmt.Errorf("%w: no rewritten segment has offset %d", storage.ErrNotFound, at)
}

// Refill repairs a settled segment without hints by calling fill, which takes all that another replica has in its
// damaged ranges. That is right as long as no replica can have dropped a deletion from the first such range on.
//
// Errors: ErrNoHints if the records are too old for that; those of fill.
func (k *Keeper) Refill(s storage.SettledSegment, fill func() error) (err error) {
	k.Refresh(func() bool {
		at, stamp := s.Base, s.LastRecord // if no record comes before the damage, none can come back
		before := func(e storage.Entry) error { at, stamp = e.Base, e.Time; return nil }
		for _, earlier := range k.part.Log().Settled() {
			if earlier.End <= s.Base && earlier.LastRecord > 0 {
				at = earlier.Base
				stamp = earlier.LastRecord
			}
		}
		_ = k.part.Log().Look(s.ID, before) // it ends at the damage
		if err = ErrNoHints; !k.part.Outlived(at, stamp, k.cfg.Grace) {
			err = fill()
		}
		return err == nil
	})
	return err
}

// makeHints makes the hints of a segment that has none, because another replica has sent it. Without them, it could not be repaired.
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
	if err := k.part.Log().SaveHints(s.ID, b); err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrTooLarge) {
		return nil, n, fmt.Errorf("latest: saving the hints of a segment: %w", err)
	}
	return b, n, nil
}

// lostRecords are the records of a damaged range, while it is filled.
type lostRecords struct {
	keeper  *Keeper
	segment storage.SettledSegment
	erased  storage.Offset
	nowhere []storage.Entry               // those of which no replica has a good copy
	wanted  map[storage.Offset]lostRecord // nil outside damaged ranges
}

type lostRecord struct {
	key   digest
	place place
}

func (l *lostRecords) fetching() bool { return l != nil && l.wanted != nil }

// mayBeErased reports whether the other replica may lack a record because it has removed it.
func (l *lostRecords) mayBeErased(o storage.Offset) bool {
	has := func(e storage.Entry) bool { return e.Base <= o && o < e.Base+storage.Offset(e.Records) }
	return o < l.erased && !slices.ContainsFunc(l.nowhere, has)
}

// take reports whether the record was in the damaged range, and notes that it is back.
func (l *lostRecords) take(o storage.Offset, key digest) bool {
	if w, ok := l.wanted[o]; !ok || w.key != key {
		return false
	}
	delete(l.wanted, o)
	return true
}

// fetch fills a damaged range. mayGo reports whether a record is no longer needed, so that it does no harm if the other replica lacks it.
func (l *lostRecords) fetch(damage *storage.CorruptError, add func(storage.Entry) error, mayGo func(digest, place) bool) error {
	b, err := l.keeper.part.Log().Hints(l.segment.ID)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoHints, damage)
	}
	l.wanted = make(map[storage.Offset]lostRecord)
	defer func() { l.wanted = nil }()
	_, err = readHints(b, l.segment.Base, l.segment.End, func(key digest, p place) {
		if p.offset() >= damage.Start && p.offset() < damage.End {
			l.wanted[p.offset()] = lostRecord{key, p}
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
			l.nowhere = append(l.nowhere, e)
			continue
		}
		if err := add(e); err != nil {
			return err
		}
	}
	for o, w := range l.wanted {
		if !mayGo(w.key, w.place) {
			return fmt.Errorf("latest: the other replica lacks the record at offset %d too, at least for now: %w", o, damage)
		}
	}
	return nil
}
