package latest

import (
	"errors"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// lagging names the replaced records that stay because they are within the compaction lag.
type lagging struct {
	from   storage.Offset
	erased map[digest]storage.Offset // the last erased record of a key: an older one must not take its place
}

var noLag = lagging{from: math.MaxInt64}

func (l lagging) holds(key digest, o storage.Offset) bool { return o >= max(l.from, l.erased[key]) }

// pastLag returns how many of the first segments are past the compaction lag.
func pastLag(parts []part) int {
	if i := slices.IndexFunc(parts, func(p part) bool { return p.young }); i >= 0 {
		return i
	}
	return len(parts)
}

// lagging returns the replaced records that stay. erase is nil, or has chosen its segments.
func (k *Keeper) lagging(parts []part, erase *Erasing) (lagging, error) {
	past := pastLag(parts)
	if past == len(parts) {
		return noLag, nil
	}
	lag := lagging{from: parts[past].Base, erased: make(map[digest]storage.Offset)}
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
		if damage, is := errors.AsType[*storage.CorruptError](err); is && erase.Lost != nil && erase.Lost(damage) {
			lag.from = min(p.End, erase.Below) // any key may have an erased record here
		} else if err != nil { // the erasure cannot rewrite this segment either
			return lag, err
		}
	}
	return lag, nil
}
