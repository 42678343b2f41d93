// Package keycopy finds the keys that a copy of a KV bucket has, although its source has deleted them.
//
// A backup or a mirror reads a value before its tombstone. If the source compacts the tombstone away in between,
// the copy has the value, and only an offset gap where the tombstone was. But the source never removes a tombstone
// before the values that it hides. So a value that a gap follows is "suspect", and a second read of the source
// "confirms" it if it still finds the key.
package keycopy

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/record/keyorder"
	"github.com/tidewire/tidewire/proto/wire"
)

// Key is the key of a record. In the bucket of a NATS client, that is its subject.
type Key struct {
	Name      string
	IsSubject bool
}

// record is what a Check knows of a record.
type record struct {
	keyorder.Version
	ttl       time.Duration // 0: none
	partition uint32
	tombstone bool
	confirmed bool
}

// expireAfter lowers the record's time to live to ttl, unless ttl is 0.
func (r *record) expireAfter(ttl time.Duration) {
	if ttl <= 0 {
		return
	}
	if r.ttl == 0 || ttl < r.ttl {
		r.ttl = ttl
	}
}

// extent describes the copied offsets of one partition.
type extent struct {
	end        uint64 // the next offset to copy
	lastGapEnd uint64 // the offset after the last gap; 0 if there is no gap
}

// Check compares a copy with its source. Call Copied for all of the copy, then Suspect, and then Confirm for all of the
// source. It needs memory for each key, and is not safe for concurrent use.
type Check struct {
	newest  map[Key]record // the newest record of each key in the copy
	extents []extent       // by partition
	maxAge  time.Duration
}

// New returns a Check of a bucket with that many partitions. The copy deletes values after maxAge, unless that is 0.
func New(partitions int, maxAge time.Duration) *Check {
	return &Check{newest: make(map[Key]record), extents: make([]extent, partitions), maxAge: maxAge}
}

// Copied takes the next records of a partition of the copy: those of runs in [from, next).
func (c *Check) Copied(partition int, runs []wire.Run, from, next uint64) error {
	x := &c.extents[partition]
	skipTo := func(offset uint64) {
		if offset > x.end {
			x.end = offset
			x.lastGapEnd = offset
		}
	}
	// Offsets without records at the end of the range are a gap too.
	defer skipTo(next)
	return c.each(partition, runs, from, next, func(key Key, r record) {
		skipTo(r.Offset)
		x.end++
		known, isKnown := c.newest[key]
		// Within a partition, records arrive in order, so the later one is newer. Between partitions, keyorder decides.
		replaces := !isKnown || known.partition == r.partition || r.Compare(known.Version) > 0
		if replaces && key.Name != "" {
			c.newest[key] = r
		}
	})
}

// Suspect reports whether any value needs confirmation by the source. It confirms the other values at once: those
// with no gap after them, and none in another partition.
func (c *Check) Suspect() (suspect bool) {
	withGaps := 0
	for _, x := range c.extents {
		if x.lastGapEnd > 0 {
			withGaps++
		}
	}
	// A key whose newest record is a tombstone is deleted in the copy too, so it cannot come back.
	maps.DeleteFunc(c.newest, func(_ Key, r record) bool { return r.tombstone })
	for key, r := range c.newest {
		gapEnd := c.extents[r.partition].lastGapEnd
		// A gap in another partition counts too, because Kafka clients can write a key to any partition.
		gapElsewhere := withGaps > 1 || (withGaps == 1 && gapEnd == 0)
		r.confirmed = gapEnd <= r.Offset && !gapElsewhere
		c.newest[key] = r
		suspect = suspect || !r.confirmed
	}
	return suspect
}

// Confirm takes the next records of a partition of the source, those of runs in [from, next), and confirms the
// values whose keys it finds.
func (c *Check) Confirm(partition int, runs []wire.Run, from, next uint64) error {
	return c.each(partition, runs, from, next, func(key Key, r record) {
		value, inCopy := c.newest[key]
		switch {
		case !inCopy:
			return
		case r.Offset >= c.extents[partition].end:
			// The source has a record of the key beyond the end of the copy. The copy is merely older than that record.
			value.confirmed = true
		case r.partition == value.partition && r.Offset >= value.Offset:
			// The source has the value itself, or a later record of the key that the copy lacks. A later tombstone
			// means that the key is deleted: this replica still has a tombstone that the replica of the first read had
			// removed.
			value.confirmed = !r.tombstone || r.Offset == value.Offset
		}
		c.newest[key] = value
	})
}

// ConfirmSince confirms the values that an earlier Check has confirmed, and those stored after it, at offset end or
// later. Both Checks must be of the same single partition.
func (c *Check) ConfirmSince(earlier *Check, end uint64) {
	for key, r := range c.newest {
		previous := earlier.newest[key]
		wasConfirmed := previous.confirmed && previous.Offset == r.Offset
		if r.Offset >= end || wasConfirmed {
			r.confirmed = true
			c.newest[key] = r
		}
	}
}

// Forget drops the values below an offset at which a copy of one partition now starts.
func (c *Check) Forget(below uint64) {
	maps.DeleteFunc(c.newest, func(_ Key, r record) bool { return r.Offset < below })
}

// Unconfirmed returns the suspect keys that the source does not have, in order. It leaves out the values that have
// expired by now.
func (c *Check) Unconfirmed(now time.Time) (keys []Key) {
	for key, r := range c.newest {
		expired := r.ttl != 0 && now.Sub(time.UnixMilli(r.Stored)) >= r.ttl
		if !r.confirmed && !expired {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b Key) int { return cmp.Compare(a.Name, b.Name) })
	return keys
}

// each calls f for the records of runs in [from, next).
func (c *Check) each(partition int, runs []wire.Run, from, next uint64, f func(Key, record)) error {
	for _, run := range runs {
		for base, rest := run.Base, run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return err
			}
			raw, err := b.Raw(nil)
			if err != nil {
				return err
			}
			it := b.Iterate(raw)
			for r := (wire.Record{}); it.Next(&r); {
				if offset := base + uint64(r.OffsetDelta); from <= offset && offset < next {
					f(c.describe(&r, uint32(partition), offset, int64(run.Time)))
				}
			}
			if err := it.Err(); err != nil {
				return err
			}
			base += uint64(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}
	return nil
}

// describe extracts the key, order, time to live and tombstone mark of a record. The Key is empty for a record
// without a key, which no tombstone can delete.
func (c *Check) describe(r *wire.Record, partition uint32, offset uint64, stored int64) (Key, record) {
	key := Key{Name: string(r.Key)}
	if !r.HasKey() && bytes.HasPrefix(r.Subject, []byte("$KV.")) {
		key = Key{Name: string(r.Subject), IsSubject: true}
	}
	rank := keyorder.Rank(partition, wire.PartitionOf("", r.Key, uint32(len(c.extents))))
	out := record{Stored: stored, Rank: rank, Offset: offset, partition: partition}
	out.expireAfter(c.maxAge)
	out.expireAfter(time.Duration(r.TTL()) * time.Millisecond)
	for h := range r.Headers {
		switch name, value := string(h.Name), string(h.Value); {
		case name == wire.DeletedHeader && len(r.Value) == 0:
			out.tombstone = true
			// Such a tombstone counts as older than all records in other partitions.
			if value == keyorder.Replaced {
				out.Stored = 0
			}
		case name == "Nats-TTL" && key.IsSubject:
			ttl, err := time.ParseDuration(value)
			if err != nil {
				ttl, _ = time.ParseDuration(value + "s") // 0 for "never"
			}
			out.expireAfter(ttl)
		case name == "Nats-Marker-Reason", name == "KV-Operation" && (value == "DEL" || value == "PURGE"):
			out.tombstone = out.tombstone || key.IsSubject
		}
	}
	return key, out
}
