package latest

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// mergedBytes is about the largest size of a segment that Pass writes.
	mergedBytes = 64 << 20
	// smallSegments is how many small segments in a row Pass merges even if all their records stay.
	smallSegments = 8
)

// Result says what a Pass did.
type Result struct {
	Segments int    // segments that were rewritten
	Into     int    // segments that replaced them
	Removed  uint64 // records
	Bytes    int64  // by which the log is smaller
}

// segmentStats is a settled segment, with the numbers of its records that stay and that may be removed. A segment is
// settled once Raft no longer needs its entries, so that compaction may rewrite it. The numbers come from the
// directory, the in-memory index of the newest records of each key.
type segmentStats struct {
	storage.SettledSegment
	total uint64 // records in it
	live  uint64 // records that stay
	// expired counts the tombstones whose grace time is over. They may be removed, but only after all older records of
	// their keys.
	expired uint64
	// stuck has the keys of removable records that stay, because their compressed batches would get larger without
	// them.
	stuck     []digest
	damaged   bool // it is corrupt, so it cannot be rewritten
	withinLag bool // it has a record within the compaction lag
	erases    bool // it has a record that the current erasure removes
	chosen    bool // this pass rewrites it
}

// dead returns the number of records that newer ones have replaced. live is never above total, except for a moment
// after retention has removed records.
func (p *segmentStats) dead() uint64 { return p.total - min(p.total, p.live+p.expired) }

// removable returns the number of records that a Pass would remove.
func (p *segmentStats) removable() uint64 {
	if p.damaged {
		return 0
	}
	return p.dead() - min(p.dead(), uint64(len(p.stuck)))
}

// content is what a compacted segment has.
type content struct {
	records uint64
	stuck   []digest // see segmentStats
}

// liveBytes returns about how many bytes of the segment stay.
func (p *segmentStats) liveBytes() int64 {
	if p.total == 0 {
		return 0
	}
	return int64(float64(p.Bytes) * float64(min(p.live+p.expired, p.total)) / float64(p.total))
}

// Pass runs one round of compaction. It settles old entries, and rewrites the segments in which at least half of the
// records may be removed. It also rewrites each segment that it has never written, because a compacted segment has
// hints, and entries so small that a single record can be read quickly.
//
// Pass needs memory for the hints of one segment, and for one batch. Only one Pass runs at a time.
func (k *Keeper) Pass() (Result, error) {
	k.passing.Lock()
	defer k.passing.Unlock()
	if err := k.part.Settle(k.cfg.Grace, k.cfg.Damaged); err != nil {
		return Result{}, err
	}
	return k.pass(nil)
}

// pass chooses segments and rewrites them. If erase is not nil, it also removes all records that erase matches, and all
// replaced records before them.
func (k *Keeper) pass(erase *Erasing) (done Result, err error) {
	k.estimateDrops() // before this Keeper makes gaps, which it knows exactly
	dir, err := k.advance()
	if err != nil {
		return done, err
	}
	defer k.releaseMemory()
	dir.trim(k.part.LogStart())
	parts, graceEnd, err := k.surveySegments(dir)
	if err != nil {
		return done, err
	}
	if k.part.KeepsTombstones() || k.scans.hold(graceEnd, time.Now()) {
		// A copying replica or a scan still needs the tombstones, so they are no reason to rewrite a segment.
		keepTombstones(parts)
	}
	if erase == nil {
		k.holdTombstones(dir, parts[:pastLag(parts)], graceEnd)
	}
	choose(parts[:pastLag(parts)])
	if err := erase.choose(parts); err != nil {
		return done, err
	}
	lag, err := k.findLagWindow(parts, erase)
	if err != nil {
		return done, err
	}
	if erase == nil { // merging an old segment with a young one would make it young again
		parts = parts[:pastLag(parts)]
	}
	for from := 0; from < len(parts); {
		to := mergeGroup(parts, from, k.cfg.Room)
		if to == from {
			from++
			continue
		}
		if erase == nil && !k.cfg.Room(parts[from].Bytes) { // an erasure must skip nothing
			from++
			continue
		}
		before := parts[from:to]
		after, err := k.rewrite(dir, before, graceEnd, lag, keysBefore(parts[:from]), erase, nil)
		if err != nil && erase != nil {
			// An erasure reports every error, because it must not count as done. A plain pass skips what it cannot
			// rewrite.
			return done, err
		}
		if errors.Is(err, storage.ErrNotFound) { // retention has removed a segment
			return done, nil
		}
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok { // leave this segment out until it is repaired
			k.cfg.Damaged(damage)
			i := slices.IndexFunc(before, func(p segmentStats) bool {
				return damage.Start >= p.Base && damage.Start < p.End
			})
			if i >= 0 && !before[i].damaged {
				// Try again from the same segment. mergeGroup now ends the group before the corrupt one.
				before[i].damaged = true
				before[i].chosen = false
				k.damaged[before[i].ID] = true
				continue
			}
			// No further segment can be marked, so a retry would fail in the same way. Skip the whole group.
			from = to
			continue
		}
		if err != nil {
			return done, err
		}
		done.Segments += len(before)
		done.Into++
		for _, p := range before {
			done.Removed += p.total
			done.Bytes += p.Bytes
		}
		done.Removed -= min(after.total, done.Removed)
		done.Bytes -= after.Bytes
		// Later groups must see the new segment among their predecessors: keysBefore decides by them which tombstones
		// may be dropped.
		parts = slices.Replace(parts, from, to, after)
		from++
	}
	return done, nil
}

// surveySegments returns the settled segments, with the number of records that stay in each. Tombstones below the
// offset graceEnd may be dropped: their segments have no record within the grace time.
func (k *Keeper) surveySegments(dir *directory) (parts []segmentStats, graceEnd storage.Offset, err error) {
	grace := max(k.cfg.Grace, k.cfg.LongerGrace())
	keeps := k.cfg.KeepsReplaced()
	for _, s := range k.part.Log().Settled() {
		n, err := k.contentOf(s)
		if errors.Is(err, storage.ErrNotFound) {
			break
		}
		if err != nil {
			return nil, 0, err
		}
		young := n.records > 0 && (keeps || k.cfg.Young(s.End-1, s.LastRecord))
		parts = append(parts, segmentStats{
			SettledSegment: s,
			withinLag:      young,
			total:          n.records,
			stuck:          n.stuck,
			damaged:        k.damaged[s.ID],
		})
		// graceEnd covers a prefix of the log. It stops for good at the first segment that is still within the grace
		// time.
		allEarlierExpired := len(parts) == 1 || graceEnd == s.Base
		if allEarlierExpired && !young && !k.cfg.ClockDoubt() && k.part.Outlived(s.End-1, s.LastRecord, grace) {
			graceEnd = s.End
		}
	}
	partAt := func(p place) *segmentStats {
		i := sort.Search(len(parts), func(i int) bool { return parts[i].End > p.offset() })
		if i == len(parts) || parts[i].Base > p.offset() {
			return nil
		}
		return &parts[i]
	}
	dir.each(func(newest place, older []place) {
		in := partAt(newest)
		if in != nil && newest.deletion() && newest.offset() < graceEnd {
			// The older records of a deleted key are not counted, so they are removable.
			in.expired++
			return
		}
		if in != nil {
			in.live++
		}
		for _, p := range older {
			if in := partAt(p); in != nil {
				in.live++
			}
		}
	})
	return parts, graceEnd, nil
}

// contentOf returns how many records a segment has, and which of them are stuck.
func (k *Keeper) contentOf(s storage.SettledSegment) (content, error) {
	if !s.Compacted {
		return content{records: k.cfg.Span(uint64(s.Base), uint64(s.End))}, nil
	}
	k.mu.Lock()
	n, ok := k.contents[s.ID]
	k.mu.Unlock()
	if ok {
		return n, nil
	}
	if _, n, err := k.makeHints(s); err == nil { // a compacted segment without hints has come from another replica
		k.mu.Lock()
		k.contents[s.ID] = n
		k.mu.Unlock()
		return n, nil
	}
	// Count the records with a throwaway Keeper, whose readLog skips corrupt ones.
	counter := &Keeper{part: k.part, dir: newDirectory(1), at: s.Base}
	if err := counter.readLog(s.End, &n.records); err != nil {
		return n, err
	}
	k.mu.Lock()
	k.contents[s.ID] = n
	k.mu.Unlock()
	return n, nil
}

// choose marks the segments to be rewritten.
func choose(parts []segmentStats) {
	lastWithTombstones := 0 // its tombstones can be dropped only if no earlier segment has removable records
	for i := range parts {
		p := &parts[i]
		neverCompacted := !p.Compacted && !p.damaged
		halfRemovable := p.removable() > 0 && 2*p.removable() >= p.total
		if neverCompacted || halfRemovable {
			p.chosen = true
		}
		// Dropping the expired tombstones would make at least half of the segment removable.
		if p.expired > 0 && !p.damaged && 2*(p.removable()+p.expired) >= p.total {
			p.chosen = true
			lastWithTombstones = i
		}
	}
	// Also rewrite the earlier segments that have any removable record, which would keep those tombstones in place.
	for i := range parts[:lastWithTombstones] {
		parts[i].chosen = parts[i].chosen || parts[i].removable() > 0
	}
}

// mergeGroup returns the end of the segments from parts[from] on that are to be rewritten into one, or from if there is
// nothing to do. It includes segments that are not chosen only if they are small, because one larger segment is better
// than many small ones. It merges only as much as the disk has room for.
func mergeGroup(parts []segmentStats, from int, room func(bytes int64) bool) (to int) {
	var liveBytes, diskBytes int64
	chosen := false
	for to = from; to < len(parts); to++ {
		p := &parts[to]
		liveBytes += p.liveBytes()
		diskBytes += p.Bytes
		full := to > from && (liveBytes > mergedBytes || !room(diskBytes))
		largeAndUnchosen := !p.chosen && p.liveBytes() > mergedBytes/smallSegments
		if full || p.damaged || largeAndUnchosen {
			break
		}
		chosen = chosen || p.chosen
	}
	// A group without a chosen segment is worth rewriting only if it merges enough small ones.
	if !chosen && to-from < smallSegments {
		return from
	}
	return to
}

// keysBefore returns the keys of which the segments may still have replaced records, or nil if these may be any keys.
func keysBefore(parts []segmentStats) map[digest]bool {
	keys := make(map[digest]bool)
	for i := range parts {
		if parts[i].removable() > 0 || parts[i].damaged {
			return nil
		}
		for _, key := range parts[i].stuck {
			keys[key] = true
		}
	}
	return keys
}

// rewrite compacts the old segments into one, updates the directory, and returns the new segment. A pass, an erasure
// and a repair all use it:
//   - graceEnd: tombstones below this offset are dropped.
//   - lag says which replaced records stay, because they are too young.
//   - olderKeys has the keys that may have older records in earlier segments. Their tombstones stay, or these records
//     would come back. nil stands for all keys.
//   - erase is nil unless this is an erasure.
//   - lost is nil unless this is a repair. It fetches the records of corrupt ranges from another replica.
func (k *Keeper) rewrite(
	dir *directory, old []segmentStats, graceEnd storage.Offset, lag lagWindow,
	olderKeys map[digest]bool, erase *Erasing, lost *lostRecords,
) (segmentStats, error) {
	type keyedOffset struct {
		key digest
		at  storage.Offset
	}
	var (
		segments          []storage.SettledSegment
		newHints          hints         // of the new segment
		droppedTombstones []keyedOffset // tombstones that are dropped
		replaced          []keyedOffset // replaced records of the last batches; they stay if their batch turns out to be stuck
		erased            []keyedOffset
		stripped          []keyedOffset // expired values that become tombstones
		fetched           []keyedOffset // tombstones from another replica, which may have stripped them
		after             segmentStats
	)
	for _, p := range old {
		segments = append(segments, p.SettledSegment)
	}
	if erase != nil && erase.Guard != nil {
		defer k.part.HoldCopies()()
		if err := erase.Guard(); err != nil {
			return segmentStats{}, err
		}
	}
	began := k.cfg.Clock()
	dropsTombstones := false
	// An erasure leaves tombstones to the next Pass. So does a repair, which may wait for other replicas.
	mayDrop := erase == nil && lost == nil && !k.scans.hold(graceEnd, time.Now())
	if mayDrop && slices.ContainsFunc(old, func(p segmentStats) bool { return p.expired > 0 }) {
		var end func()
		end, dropsTombstones = k.part.BeginTombstoneDrop()
		if dropsTombstones {
			defer end()
		}
	}

	// The partition calls keep for each record, in the order of offsets, and then strip for a record that stays.
	strip := func(o storage.Offset) bool { return len(stripped) > 0 && stripped[len(stripped)-1].at == o }
	keep := func(o storage.Offset, r *wire.Record) bool {
		key := digestOf(KeyOf(r))
		if erase != nil && erase.Match(o, r) {
			erased = append(erased, keyedOffset{key, o})
			return false
		}
		if lost.fetching() && !lost.take(o, key) { // the other replica has a record that this one did not have
			return false
		}
		switch dir.verdictOn(key, o, graceEnd) {
		case dropRecord:
			if lag.holds(key, o) {
				break // it stays
			}
			if len(replaced) == 2*math.MaxUint16 { // a batch has at most MaxUint16 records, so forget the older half
				replaced = replaced[:copy(replaced, replaced[math.MaxUint16:])]
			}
			replaced = append(replaced, keyedOffset{key, o})
			// A reader may get this record until the rewrite ends, so the tombstone of its key stays until the next one.
			if dropsTombstones && olderKeys != nil && dir.deleted(key, graceEnd) {
				olderKeys[key] = true
			}
			return false
		case dropTombstone:
			// Drop the tombstone only if it hides nothing: no older record of its key is left in this log (olderKeys)
			// or in another partition (k.held).
			if dropsTombstones && olderKeys != nil && !olderKeys[key] && !k.held.keys[key] {
				droppedTombstones = append(droppedTombstones, keyedOffset{key, o})
				k.drops.note(drop{at: began, end: o + 1}) // before a reader can pass the gap
				return false
			}
			// The tombstone stays. If it is an expired value that must stay for long, it loses its payload.
			after.expired++
			if k.held.keys[key] && strippable(r) {
				stripped = append(stripped, keyedOffset{key, o})
			}
		default:
			after.live++
		}
		if lost.fetching() && Deletes(r) {
			fetched = append(fetched, keyedOffset{key, o})
		}
		newHints.add(key, placeOf(o, Deletes(r) || strip(o)))
		return true
	}
	// markStuck notes that the records from an offset on stay after all, because their batch would get larger.
	markStuck := func(from storage.Offset) {
		for i := len(replaced) - 1; i >= 0 && replaced[i].at >= from; i-- {
			after.stuck = append(after.stuck, replaced[i].key)
			if olderKeys != nil {
				olderKeys[replaced[i].key] = true
			}
		}
		for n := len(droppedTombstones); n > 0 && droppedTombstones[n-1].at >= from; n-- {
			after.stuck = append(after.stuck, droppedTombstones[n-1].key)
			droppedTombstones = droppedTombstones[:n-1]
		}
	}
	how := raft.Thinning{Keep: keep, Strip: strip, Stuck: markStuck, All: erase != nil || lost != nil}
	if lost != nil {
		mustRestart := false
		// mayBeMissing reports whether the repair can do without a record that the other replica lacks.
		mayBeMissing := func(key digest, p place) bool {
			switch s := dir.verdictOn(key, p.offset(), graceEnd); {
			case s == dropRecord, p.offset() < k.part.LogStart():
				return true
			case s == keepRecord: // the other replica may have erased it, and then its key's older records must go too
				if p.offset() > max(lag.from, lag.erased[key]) {
					lag.erased[key] = p.offset()
					mustRestart = true
				}
				return lost.mayBeErased(p.offset()) && !p.deletion()
			}
			return olderKeys != nil && !olderKeys[key] // a tombstone that could be dropped
		}
		how.Damaged = func(damage *storage.CorruptError, add func(storage.Entry) error) error {
			if err := lost.fetch(damage, add, mayBeMissing); err != nil || !mustRestart {
				return err
			}
			return errErasedElsewhere
		}
	}
	hintsComplete := true // hints that lack the keys of lost records would bring their older values back
	if erase != nil && erase.Lost != nil {
		// The erasure replaces records of which no replica has a good copy with an entry that only marks them as lost.
		how.Damaged = func(damage *storage.CorruptError, add func(storage.Entry) error) error {
			if !erase.Lost(damage) {
				return damage
			}
			hintsComplete = hintsComplete && k.copyHints(&newHints, segments, damage)
			after.damaged = true
			// The lost records may be of any key, so no later tombstone may be dropped.
			olderKeys = nil
			return add(storage.Entry{Base: damage.Start, Records: uint32(min(damage.End-damage.Start, math.MaxUint32))})
		}
	}

	left, err := k.part.Rewrite(segments, how, k.cfg.Pause)
	if err != nil {
		return segmentStats{}, err
	}

	// The new segment is in place. Update the directory, the cache and the hints.
	for _, d := range droppedTombstones {
		dir.forget(d.key, d.at)
	}
	for _, d := range slices.Concat(stripped, fetched) {
		const hasPayload = false
		dir.expire(d.key, d.at, hasPayload)
		k.cfg.Cache.remove(cacheKey{keeper: k, offset: d.at})
	}
	for _, d := range erased {
		dir.remove(d.key, d.at)
		k.cfg.Cache.remove(cacheKey{keeper: k, offset: d.at})
	}
	after.total = left
	for _, s := range k.part.Log().Settled() {
		if s.Base == segments[0].Base && s.End == segments[len(segments)-1].End {
			after.SettledSegment = s
		}
	}
	if after.ID == 0 {
		return after, fmt.Errorf("%w: the segment that was just written", storage.ErrNotFound)
	}
	k.mu.Lock()
	for _, s := range segments {
		delete(k.contents, s.ID)
	}
	k.contents[after.ID] = content{records: left, stuck: after.stuck}
	k.mu.Unlock()
	if after.damaged {
		k.damaged[after.ID] = true
	}
	if !hintsComplete {
		return after, nil
	}
	err = k.part.Log().SaveHints(after.ID, newHints.encode(content{records: left, stuck: after.stuck}))
	// Hints are optional: without them, a restart reads the segment's records.
	if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrTooLarge) {
		return after, fmt.Errorf("latest: saving the hints of a segment: %w", err)
	}
	return after, nil
}
