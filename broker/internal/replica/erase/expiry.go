package erase

import (
	"errors"
	"math"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Expiry removes the records of one replica whose time to live is over. Only one goroutine may use it.
type Expiry struct {
	part   *raft.Partition
	latest *latest.Keeper // nil if the stream keeps all records of each key
	pause  func(bytes int64) error

	restored uint64                   // Partition.Restored when seen was reset; a restored log needs a new scan
	seen     map[uint64]segmentExpiry // by the ID of the segment
}

// segmentExpiry is what a scan has found out about a segment.
type segmentExpiry struct {
	next    int64 // when its next record expires, Unix ms
	changed bool  // the segment was rewritten, or is corrupt
}

// NewExpiry returns an Expiry. It calls pause after each MiB or so, as a Sweep calls Config.Pause.
func NewExpiry(p *raft.Partition, keeper *latest.Keeper, pause func(int64) error) *Expiry {
	return &Expiry{part: p, latest: keeper, pause: pause}
}

// never is when a record without a time to live expires.
const never = math.MaxInt64

// Run removes the records that have expired by now, in Unix ms, from the settled segments. In a compacted stream it
// only marks them as tombstones of their keys, which the next compaction passes remove.
func (x *Expiry) Run(now int64) (err error) {
	if restored := x.part.Restored(); x.seen == nil || restored != x.restored {
		x.seen = make(map[uint64]segmentExpiry)
		x.restored = restored
	}
	if x.latest != nil {
		if err := x.latest.Advance(); err != nil {
			return err
		}
	}
	all := x.part.Log().Settled()
	// Build a new map, so that segments which no longer exist drop out of it.
	seen := make(map[uint64]segmentExpiry)
	changed := false
	for _, s := range all {
		known, ok := x.seen[s.ID]
		// Scan a segment only if it is new, or if its next record is due.
		if !ok || known.next <= now {
			known, err = x.expire(s, now)
			if err != nil {
				return err
			}
		}
		seen[s.ID] = known
		changed = changed || known.changed
	}
	x.seen = seen
	if x.latest == nil && !changed {
		err = mergeSmall(x.part, x.pause)
	}
	return err
}

// expire removes the expired records of a segment.
func (x *Expiry) expire(s storage.SettledSegment, now int64) (segmentExpiry, error) {
	expired, known, err := x.scan(s.ID, now)
	if err == nil && len(expired) > 0 && x.latest == nil {
		known.changed = true // the next call scans the new segment
		err = x.rewrite([]storage.SettledSegment{s}, expired)
	}
	// A repair will write another segment, or retention has removed it.
	if errors.Is(err, storage.ErrCorrupt) || errors.Is(err, storage.ErrNotFound) {
		return segmentExpiry{next: never, changed: true}, nil
	}
	return known, err
}

// rewrite writes segments again without the records at the sorted offsets in expired.
func (x *Expiry) rewrite(segments []storage.SettledSegment, expired []storage.Offset) error {
	_, err := x.part.Rewrite(segments, raft.Thinning{
		All: true,
		Keep: func(o storage.Offset, _ *wire.Record) bool {
			_, found := slices.BinarySearch(expired, o)
			return !found
		},
	}, x.pause)
	return err
}

// scan returns the offsets of a segment's records that have expired, and when the next of the others expires.
func (x *Expiry) scan(segment uint64, now int64) (expired []storage.Offset, known segmentExpiry, err error) {
	var read int64
	known.next = never
	err = x.part.Log().Look(segment, func(e storage.Entry) error {
		stored := x.part.StoredAt(e.Base, e.Time, now)
		err := raft.Records(e, func(o storage.Offset, r *wire.Record) {
			ttl := r.TTL()
			switch {
			case ttl == 0:
			case stored+ttl > now:
				known.next = min(known.next, stored+ttl)
			default:
				expired = append(expired, o)
				if x.latest != nil {
					x.latest.Expire(r, o)
				}
			}
		})
		read += int64(len(e.Payload))
		if err == nil && read >= 1<<20 {
			err = x.pause(read)
			read = 0
		}
		return err
	})
	return expired, known, err
}
