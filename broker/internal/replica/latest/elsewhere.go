package latest

import (
	"slices"
	"sort"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// held has the keys whose tombstones stay after their grace time, because they hide a value in another partition.
type held struct {
	keys   map[digest]bool
	passes int // since the keys were asked for
}

// heldPasses is after how many passes the Keeper asks about held tombstones again.
const heldPasses = 100

// Valued splits the digests of Config.Elsewhere into those whose keys have a value here, and the others. A key counts
// as having one if corrupt records may have it.
func (k *Keeper) Valued(digests [][]byte) (with, without [][]byte, err error) {
	dir, err := k.advance()
	if err != nil {
		return nil, nil, err
	}
	for _, d := range digests {
		all := dir.get(digestFrom(d))
		if len(all) > 0 && !all[0].deletion() && all[0].offset() >= k.part.LogStart() || k.hiding(dir, oldestOf(all, 1)) != nil {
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

// holdTombstones counts the tombstones below over that have to stay as live records. It asks the other partitions only if
// the pass would rewrite a segment for its tombstones, or with them.
func (k *Keeper) holdTombstones(dir *directory, parts []part, over storage.Offset) {
	if k.cfg.Elsewhere == nil {
		return
	}
	k.held.passes++
	if k.held.passes > heldPasses {
		k.held = held{}
	}
	trial := slices.Clone(parts)
	k.held.count(dir, trial, over)
	choose(trial)
	if k.dropsTombstones(trial) {
		if found, err := k.cfg.Elsewhere(func() [][]byte { return dir.tombstones(over) }); err == nil {
			k.held = held{keys: make(map[digest]bool, len(found))}
			for _, d := range found {
				k.held.keys[digestFrom(d)] = true
			}
			k.held.count(dir, parts, over)
			return
		}
	}
	keepTombstones(parts)
}

// keepTombstones counts all tombstones as live records.
func keepTombstones(parts []part) {
	for i, p := range parts {
		parts[i].live, parts[i].expired = p.live+p.expired, 0
	}
}

// dropsTombstones reports whether a pass would rewrite a segment with tombstones that may go.
func (k *Keeper) dropsTombstones(parts []part) bool {
	for from := 0; from < len(parts); {
		to := group(parts, from, k.cfg.Room)
		if slices.ContainsFunc(parts[from:to], func(p part) bool { return p.expired > 0 }) {
			return true
		}
		from = max(to, from+1)
	}
	return false
}

// strippable reports whether a tombstone can replace an expired record; see raft.Thinning.Strip.
func strippable(r *wire.Record) bool { return len(r.Key) > 0 && len(r.Value) > 3 }

// count moves the held tombstones from expired to live. It chooses the segments in which one is still an expired value.
func (h *held) count(dir *directory, parts []part, over storage.Offset) {
	for key := range h.keys {
		all := dir.get(key)
		if len(all) == 0 || !all[0].deletion() || all[0].offset() >= over {
			continue
		}
		i := sort.Search(len(parts), func(i int) bool { return parts[i].End > all[0].offset() })
		if i < len(parts) && parts[i].expired > 0 {
			parts[i].expired--
			parts[i].live++
			parts[i].chosen = parts[i].chosen || all[0]&unstripped != 0 && !parts[i].damaged
		}
	}
}

// tombstones returns the digests of the keys whose newest record is a tombstone below an offset.
func (d *directory) tombstones(below storage.Offset) [][]byte {
	return d.digests(func(_ digest, p place) bool { return p.deletion() && p.offset() < below })
}
