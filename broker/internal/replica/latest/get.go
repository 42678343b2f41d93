package latest

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Get returns up to n of the newest committed records of a key, each in a run of its own, in the order of their
// offsets. The last one may be a deletion. If key is empty, it looks for records without a key on subject. It may read
// the disk.
//
// Errors: *storage.CorruptError, also if the result may lack a damaged record whose key is not known; others of the
// disk.
func (k *Keeper) Get(key []byte, subject string, n int) ([]*wire.Run, error) {
	runs, _, err := k.GetPage(key, subject, n, 0, math.MaxInt)
	return runs, err
}

// GetPage returns the newest of the records that Get returns: as many as fit into maxBytes (see Size), but at least
// one. below is 0 for the first page. If older records remain, next is above 0, and is the value of below for the next
// page.
func (k *Keeper) GetPage(
	key []byte, subject string, n int, below storage.Offset, maxBytes int,
) (runs []*wire.Run, next storage.Offset, err error) {
	return k.Read(key, subject, Page{Count: n, Below: uint64(below), MaxBytes: maxBytes})
}

// Page has the arguments of GetPage.
type Page struct {
	Count    int
	Below    uint64
	MaxBytes int
	Largest  int // as storage.Reader.Largest, for the newest record of the page
}

// Read does what GetPage does, with the arguments in a Page. It may also return a *storage.LargeError.
func (k *Keeper) Read(key []byte, subject string, page Page) (runs []*wire.Run, next storage.Offset, err error) {
	n := page.Count
	below := storage.Offset(page.Below)
	maxBytes := page.MaxBytes
	dir, err := k.advance()
	if err != nil {
		return nil, 0, err
	}
	places := dir.get(digestOf(key, []byte(subject)))
	now := k.cfg.Now()
	if err := k.checkComplete(dir, places, n); err != nil {
		return nil, 0, err
	}
	if k.cfg.Removed != nil {
		places = slices.DeleteFunc(places, func(p place) bool { return k.cfg.Removed(p.offset()) })
	}
	// The loop goes from the newest record to the oldest. oldest is the offset of the last record that it has added,
	// which is where the next page continues.
	var oldest storage.Offset
	for i, p := range places[:min(n, len(places))] {
		if below > 0 && p.offset() >= below {
			// An earlier page had this record.
			continue
		}
		run, err := k.fetch(key, subject, p.offset(), page.Largest)
		if _, large := errors.AsType[*storage.LargeError](err); large && len(runs) > 0 {
			// The large record becomes the first of the next page, to which the caller's Largest applies.
			next = oldest
			break
		}
		if err != nil {
			return nil, 0, err
		}
		if run == nil { // retention has removed it, or compaction has removed it with a tombstone
			break
		}
		if k.expired(run, now) {
			if i == 0 { // the key has no value any more
				return nil, 0, nil
			}
			continue
		}
		maxBytes -= Size(run)
		if maxBytes < 0 && len(runs) > 0 {
			next = oldest
			break
		}
		runs = append(runs, run)
		oldest = p.offset()
		// Only the first record of a page may come from a large entry.
		page.Largest = min(page.Largest, storage.LargeEntry)
	}
	slices.Reverse(runs)
	return runs, next, nil
}

// checkComplete returns an error if one of the n newest records of a key may be among corrupt or missing records.
// places are the key's known records. Records that are lost for good count only if they may hide the newest one.
func (k *Keeper) checkComplete(dir *directory, places []place, n int) error {
	if damage := k.lastUnread(dir, oldestOf(places, 1)); damage != nil {
		return damage
	}
	if err := k.cfg.Missing(oldestOf(places, 1)); err != nil {
		return err
	}
	return k.checkNoRepairPending(dir, oldestOf(places, min(n, dir.kept())))
}

// oldestOf returns the offset of the oldest of the first n places; 0 if there are fewer.
func oldestOf(places []place, n int) storage.Offset {
	if n < 1 || len(places) < n {
		return 0
	}
	return places[n-1].offset()
}

// lastUnread returns the last corrupt range from an offset on whose keys are unknown, or nil. It never waits.
func (k *Keeper) lastUnread(dir *directory, from storage.Offset) *storage.CorruptError {
	if all := dir.unreadFrom(from); len(all) > 0 && all[len(all)-1].End > k.part.LogStart() {
		return all[len(all)-1]
	}
	return nil
}

// checkNoRepairPending returns an error while a read from an offset on should wait for a repair. The error is the first
// corrupt range whose keys are unknown here, and of which another replica may have a good copy.
func (k *Keeper) checkNoRepairPending(dir *directory, from storage.Offset) error {
	for _, damage := range dir.unreadFrom(max(from, k.part.LogStart())) {
		if !k.cfg.Lost(damage) {
			return damage
		}
	}
	return nil
}

// runOverhead is the most that a run takes in a frame besides its batches, in bytes.
const runOverhead = 40

// Size returns how many bytes runs take in a frame, at most.
func Size(runs ...*wire.Run) (bytes int) {
	for _, run := range runs {
		bytes += len(run.Batches) + runOverhead
	}
	return bytes
}

// GetCached does the same as Get, but only if the directory is up to date and the records are in the cache. It never
// waits and reads no disk, so an event loop may call it. ok is false if the caller must call Get.
func (k *Keeper) GetCached(key []byte, subject string, n int) (runs []*wire.Run, ok bool) {
	if !k.mu.TryLock() {
		return nil, false
	}
	dir := k.dir
	current := k.started && k.restored == k.part.Restored() && k.at >= k.part.HighWatermark()
	k.mu.Unlock()
	if !current {
		return nil, false
	}
	places, ok := dir.tryGet(digestOf(key, []byte(subject)))
	if !ok || k.lastUnread(dir, oldestOf(places, n)) != nil || k.cfg.Missing(oldestOf(places, 1)) != nil {
		return nil, false
	}
	now := k.cfg.Now()
	for _, p := range places[:min(n, len(places))] {
		run := k.cfg.Cache.get(cacheKey{keeper: k, offset: p.offset()})
		if run == nil || p.offset() < k.part.LogStart() || k.expired(run, now) {
			return nil, false
		}
		runs = append(runs, run)
	}
	slices.Reverse(runs)
	return runs, true
}

// Find returns the newest committed record of a key, among all records below the offset known. If a newer record of the
// key may be in a corrupt range, it returns that range too. It never waits and reads no disk, so an event loop may call
// it. ok is false if the caller must call Advance first, or try again.
func (k *Keeper) Find(
	key, subject []byte,
) (newest raft.Newest, known storage.Offset, damage *storage.CorruptError, ok bool) {
	state := k.current.Load()
	if state == nil || state.restored != k.part.Restored() {
		return newest, 0, nil, false
	}
	p, found, ok := state.dir.tryNewest(digestOf(key, subject))
	if found {
		newest = raft.Newest{End: p.offset() + 1, Deleted: p.deletion()}
	}
	return newest, state.at, k.lastUnread(state.dir, newest.End), ok
}

// fetch reads the record of a key at an offset. It returns nil if the record is gone.
func (k *Keeper) fetch(key []byte, subject string, at storage.Offset, largest int) (*wire.Run, error) {
	if at < k.part.LogStart() {
		return nil, nil
	}
	name := cacheKey{keeper: k, offset: at}
	if run := k.cfg.Cache.get(name); run != nil {
		return run, nil
	}
	var run *wire.Run
	err := k.part.Log().EntryAt(at, largest, func(e storage.Entry) (err error) {
		run, err = raft.Single(e, at, func(r *wire.Record) bool {
			recordKey, recordSubject := KeyOf(r)
			return bytes.Equal(recordKey, key) && (len(key) > 0 || string(recordSubject) == subject)
		})
		return err
	})
	if errors.Is(err, storage.ErrOutOfRange) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("latest: reading offset %d: %w", at, err)
	}
	if run != nil {
		k.cfg.Cache.put(name, run)
	}
	return run, nil
}

// Close removes the Keeper's records from the cache, and reports the memory of its keys as freed to Config.Memory.
func (k *Keeper) Close() {
	k.cfg.Cache.forget(k)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closed = true
	k.chargeLocked()
}
