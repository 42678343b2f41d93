// Package keycopy finds the keys that a copy of a KV bucket has, although its source has deleted them.
//
// A backup or a mirror reads a value before its tombstone. If the source removes the tombstone in between, the copy sees
// only an offset gap. But no tombstone goes before the values that it hides. So a value before a gap is valid only if
// a second read of the source still finds its key.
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

func (r *record) expireAfter(ttl time.Duration) {
	if ttl > 0 && (r.ttl == 0 || ttl < r.ttl) {
		r.ttl = ttl
	}
}

// extent has the offsets of a partition that were copied.
type extent struct{ end, lastGapEnd uint64 }

// Check compares a copy with its source. Call Copied for all of the copy, then Suspect, and then Confirm for all of the
// source. It needs memory for each key, and is not safe for concurrent use.
type Check struct {
	newest  map[Key]record
	extents []extent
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
			x.end, x.lastGapEnd = offset, offset
		}
	}
	defer skipTo(next)
	return c.each(partition, runs, from, next, func(key Key, r record) {
		skipTo(r.Offset)
		x.end++
		known, is := c.newest[key]
		if replaces := !is || known.partition == r.partition || r.Compare(known.Version) > 0; replaces && key.Name != "" {
			c.newest[key] = r
		}
	})
}

// Suspect confirms the values that no gap may follow, and reports whether there are others.
func (c *Check) Suspect() (suspect bool) {
	withGaps := 0
	for _, x := range c.extents {
		if x.lastGapEnd > 0 {
			withGaps++
		}
	}
	maps.DeleteFunc(c.newest, func(_ Key, r record) bool { return r.tombstone })
	for key, r := range c.newest {
		gapEnd := c.extents[r.partition].lastGapEnd
		gapElsewhere := withGaps > 1 || withGaps == 1 && gapEnd == 0 // Kafka clients write a key to any partition
		r.confirmed = gapEnd <= r.Offset && !gapElsewhere
		c.newest[key] = r
		suspect = suspect || !r.confirmed
	}
	return suspect
}

// Confirm takes the next records of a partition of the source: those of runs in [from, next).
func (c *Check) Confirm(partition int, runs []wire.Run, from, next uint64) error {
	return c.each(partition, runs, from, next, func(key Key, r record) {
		value, is := c.newest[key]
		switch {
		case !is:
			return
		case r.Offset >= c.extents[partition].end: // the copy has not come that far
			value.confirmed = true
		case r.partition == value.partition && r.Offset >= value.Offset: // this replica may have a tombstone that another one lacks
			value.confirmed = !r.tombstone || r.Offset == value.Offset
		}
		c.newest[key] = value
	})
}

// ConfirmSince confirms the values that were valid during an earlier Check of the same single partition, or were stored
// after it, from offset end on.
func (c *Check) ConfirmSince(earlier *Check, end uint64) {
	for key, r := range c.newest {
		if was := earlier.newest[key]; r.Offset >= end || was.confirmed && was.Offset == r.Offset {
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
		if !r.confirmed && (r.ttl == 0 || now.Sub(time.UnixMilli(r.Stored)) < r.ttl) {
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

// describe returns the empty Key for a record that no tombstone deletes.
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
