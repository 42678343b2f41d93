package latest

import (
	"slices"
	"sort"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// heldTombstones has the keys whose tombstones stay after their grace time. The keys of a KV bucket are scattered if
// one key can have records in several partitions, as after the bucket got more partitions. A tombstone here may then
// hide an older value in another partition, which would come back without it.
type heldTombstones struct {
	keys   map[digest]bool
	passes int // passes since the other partitions were last asked
}

// heldPasses is after how many passes the Keeper asks the other partitions about held tombstones again.
const heldPasses = 100

// Valued answers another partition that wants to drop tombstones (Config.Elsewhere). It splits the digests into those
// whose keys have a value here, and the others. A key counts as having a value if that may be in corrupt records.
func (k *Keeper) Valued(digests [][]byte) (with, without [][]byte, err error) {
	dir, err := k.advance()
	if err != nil {
		return nil, nil, err
	}
	for _, d := range digests {
		all := dir.get(digestFrom(d))
		hasValue := len(all) > 0 && !all[0].deletion() && all[0].offset() >= k.part.LogStart()
		if hasValue || k.lastUnread(dir, oldestOf(all, 1)) != nil {
			with = append(with, d)
		} else {
			without = append(without, d)
		}
	}
	return with, without, nil
}

func digestFrom(b []byte) (d digest) {
	copy(d[:], b)
	return d
}

// holdTombstones finds the tombstones below graceEnd that must stay because of other partitions, and counts them as live
// records. It asks the other partitions only if the pass would rewrite a segment with such tombstones. If it does not
// ask, or gets no answer, all tombstones stay.
func (k *Keeper) holdTombstones(dir *directory, parts []segmentStats, graceEnd storage.Offset) {
	if k.cfg.Elsewhere == nil {
		return
	}
	k.held.passes++
	if k.held.passes > heldPasses {
		k.held = heldTombstones{}
	}
	// Make the choice on a copy, with the answer from last time. If no other tombstone would be dropped, there is no
	// need to ask the other partitions again.
	trial := slices.Clone(parts)
	k.held.countAsLive(dir, trial, graceEnd)
	choose(trial)
	if k.dropsTombstones(trial) {
		if found, err := k.cfg.Elsewhere(func() [][]byte { return dir.tombstones(graceEnd) }); err == nil {
			k.held = heldTombstones{keys: make(map[digest]bool, len(found))}
			for _, d := range found {
				k.held.keys[digestFrom(d)] = true
			}
			k.held.countAsLive(dir, parts, graceEnd)
			return
		}
	}
	keepTombstones(parts)
}

// keepTombstones counts all tombstones as live records.
func keepTombstones(parts []segmentStats) {
	for i, p := range parts {
		parts[i].live = p.live + p.expired
		parts[i].expired = 0
	}
}

// dropsTombstones reports whether a pass would rewrite a segment that has tombstones whose grace time is over.
func (k *Keeper) dropsTombstones(parts []segmentStats) bool {
	for from := 0; from < len(parts); {
		to := mergeGroup(parts, from, k.cfg.Room)
		if slices.ContainsFunc(parts[from:to], func(p segmentStats) bool { return p.expired > 0 }) {
			return true
		}
		from = max(to, from+1)
	}
	return false
}

// strippable reports whether a tombstone can replace an expired record in place. It needs a key, and fits only if the
// value has more than 3 bytes; see raft.Thinning.Strip.
func strippable(r *wire.Record) bool { return len(r.Key) > 0 && len(r.Value) > 3 }

// countAsLive moves the held tombstones from the expired to the live records of their segments. If such a tombstone is
// still an expired value on the disk, it chooses the segment for a rewrite.
func (h *heldTombstones) countAsLive(dir *directory, parts []segmentStats, graceEnd storage.Offset) {
	for key := range h.keys {
		all := dir.get(key)
		if len(all) == 0 || !all[0].deletion() || all[0].offset() >= graceEnd {
			continue
		}
		i := sort.Search(len(parts), func(i int) bool { return parts[i].End > all[0].offset() })
		if i < len(parts) && parts[i].expired > 0 {
			parts[i].expired--
			parts[i].live++
			if all[0]&unstripped != 0 && !parts[i].damaged {
				parts[i].chosen = true
			}
		}
	}
}

// tombstones returns the digests of the keys whose newest record is a tombstone below an offset.
func (d *directory) tombstones(below storage.Offset) [][]byte {
	return d.digests(func(_ digest, p place) bool { return p.deletion() && p.offset() < below })
}
