package client

import (
	"maps"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// The pauses between the comparisons of a running watch with its bucket.
const (
	minPause     = time.Second
	maxPause     = 5 * time.Second
	pauseFactor  = 4                // a pause is this many times as long as the last comparison took
	longestRetry = 30 * time.Second // after comparisons have failed

	// recheckAfter is for nodes that send no REMOVALS: half the time for which a bucket keeps a tombstone.
	recheckAfter = 12 * time.Hour
)

// doubts tracks in which partitions a KV watch may be out of date, and schedules the comparisons that fix that.
//
// A key can vanish without a tombstone, for example by retention or a purge. The node then sends only a notice
// (REMOVALS), and the partition is in doubt until the watch has listed its keys and compared them with its own.
type doubts struct {
	stream     uint64                   // the ID of the bucket
	known      map[uint32]wire.Removals // the last notice of each partition
	partitions map[uint32]bool          // the partitions in doubt
	all        bool                     // all partitions are in doubt
	scattered  bool                     // a key may be in any partition, so a removal in one puts all in doubt
	maxAge     time.Duration            // the bucket's retention by age, from the last notice; 0: none
	noNotices  bool                     // the watch has read from a node that is too old to send REMOVALS

	notBefore  time.Time     // the earliest time for the next comparison
	retryPause time.Duration // the last pause after a failure; 0 after a success
	recheckAt  time.Time     // when a watch without notices compares again; by the wall clock, which runs during sleep
}

func newDoubts(stream uint64) *doubts {
	return &doubts{stream: stream, known: make(map[uint32]wire.Removals), partitions: make(map[uint32]bool), all: true}
}

// note handles a REMOVALS notice. hasBelow reports whether the watch has a value below an offset of a partition.
func (d *doubts) note(r wire.Removals, hasBelow func(partition uint32, offset uint64) bool) {
	if r.Stream != d.stream { // the bucket was created again
		d.stream = r.Stream
		d.all = true
		clear(d.known)
	}
	was := d.known[r.Partition]
	d.known[r.Partition] = r
	d.scattered = d.scattered || r.Scattered
	// The node changes the revision when it removes single records. Retention only moves the log start.
	removed := r.Revision != was.Revision
	if !removed && r.LogStart != was.LogStart {
		removed = hasBelow(r.Partition, r.LogStart)
	}
	if removed {
		d.partitions[r.Partition] = true
	}
	if r.MaxAge != was.MaxAge && r.MaxAge != d.maxAge { // each partition reports the change
		d.maxAge = r.MaxAge
		d.all = true
	}
	if d.noNotices {
		// The watch now has a node that sends notices. The earlier node sent none, so any partition may have lost keys.
		d.noNotices = false
		d.all = true
	}
	if d.retryPause > 0 { // the partition may be back
		d.notBefore = earlier(d.notBefore, time.Now().Add(minPause))
	}
}

// noteValue puts a partition in doubt if a new value lies below its log start: a node may still send records that it
// has already reported as deleted.
func (d *doubts) noteValue(partition uint32, offset uint64) {
	if offset < d.known[partition].LogStart {
		d.partitions[partition] = true
	}
}

// next returns when the next comparison is due; zero if none is needed.
func (d *doubts) next() time.Time {
	if d.noNotices && time.Now().After(d.recheckAt) {
		d.all = true
	}
	if !d.all && len(d.partitions) == 0 {
		return time.Time{}
	}
	return d.notBefore
}

// due reports whether it is time for a comparison.
func (d *doubts) due() bool {
	at := d.next()
	return !at.IsZero() && !time.Now().Before(at)
}

// scope is the partitions of one comparison.
type scope struct {
	all        bool
	partitions map[uint32]bool
}

func (s scope) has(partition uint32) bool { return s.all || s.partitions[partition] }

// scope returns the partitions that are in doubt.
func (d *doubts) scope() scope {
	return scope{all: d.all || d.scattered, partitions: maps.Clone(d.partitions)}
}

// clearScope clears the doubts about the partitions in s. Call it just before listing their keys.
func (d *doubts) clearScope(s scope) {
	maps.DeleteFunc(d.partitions, func(partition uint32, _ bool) bool { return s.has(partition) })
	if s.all {
		d.all = false
		d.recheckAt = time.Now().Add(recheckAfter).Round(0)
	}
}

// succeeded schedules the pause after a comparison that took the given time.
func (d *doubts) succeeded(took time.Duration) {
	d.retryPause = 0
	d.notBefore = time.Now().Add(min(max(pauseFactor*took, minPause), maxPause))
}

// failed puts the partitions in s back in doubt, and schedules a retry with backoff.
func (d *doubts) failed(s scope) {
	d.all = d.all || s.all
	maps.Copy(d.partitions, s.partitions)
	d.retryPause = min(max(2*d.retryPause, minPause), longestRetry)
	d.notBefore = time.Now().Add(d.retryPause)
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	bFirst := !b.IsZero() && b.Before(a)
	if a.IsZero() || bFirst {
		return b
	}
	return a
}
