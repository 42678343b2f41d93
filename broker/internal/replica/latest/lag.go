package latest

import (
	"errors"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// lagWindow says which replaced records stay because they are within the compaction lag: the minimum time for which a
// stream keeps every record.
type lagWindow struct {
	from storage.Offset // replaced records stay from this offset on
	// erased has the last erased record of each key. Older ones are removed, so that none takes its place.
	erased map[digest]storage.Offset
}

var noLag = lagWindow{from: math.MaxInt64}

// holds reports whether the replaced record of a key at an offset stays.
func (l lagWindow) holds(key digest, o storage.Offset) bool { return o >= max(l.from, l.erased[key]) }

// pastLag returns how many of the first segments are past the compaction lag.
func pastLag(parts []segmentStats) int {
	if i := slices.IndexFunc(parts, func(p segmentStats) bool { return p.withinLag }); i >= 0 {
		return i
	}
	return len(parts)
}

// findLagWindow returns which replaced records stay. erase is nil, or has already chosen its segments.
func (k *Keeper) findLagWindow(parts []segmentStats, erase *Erasing) (lagWindow, error) {
	past := pastLag(parts)
	if past == len(parts) {
		return noLag, nil
	}
	lag := lagWindow{from: parts[past].Base, erased: make(map[digest]storage.Offset)}
	if k.cfg.KeepsReplaced() {
		return lag, nil
	}
	note := func(o storage.Offset, r *wire.Record) {
		if erase.Match(o, r) {
			lag.erased[digestOf(KeyOf(r))] = o
		}
	}
	for _, p := range parts[past:] {
		if !p.erases {
			continue
		}
		err := k.part.Log().Look(p.ID, func(e storage.Entry) error { return raft.Records(e, note) })
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok && erase.Lost != nil && erase.Lost(damage) {
			lag.from = min(p.End, erase.Below) // any key may have an erased record here
		} else if err != nil { // the erasure cannot rewrite this segment either
			return lag, err
		}
	}
	return lag, nil
}
