package client

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// TombstoneCheck makes Fetch report what a subscription reports: that compaction may have removed tombstones before the
// application has read them. Give a pointer to the same one to each Fetch that reads on in a partition. The zero value
// is ready for use. It is not safe for concurrent use.
//
// The error is an ErrOffsetRange with the Detail wire.DetailTombstonesGone. Repeat the Fetch to continue.
type TombstoneCheck struct {
	used  bool
	since time.Time // earlier removals do not concern the application; zero: all do
}

func (t *TombstoneCheck) fetch(c *fetchConfig) { c.tombstones = t }

// ask sets the fields of a FETCH that request the check. t may be nil.
func (t *TombstoneCheck) ask(m *wire.Fetch) {
	if t == nil || m.Newest {
		return
	}
	if !t.used && !continuesAt(m.Start) {
		t.since = time.Now()
	}
	t.used = true
	m.Tombstones = true
	m.Age = ageOf(t.since)
	m.PageBytes = 0
}

// note takes the error of the FETCH, so that the same removal is not reported again. t may be nil.
func (t *TombstoneCheck) note(err error) {
	if e, ok := errors.AsType[*Error](err); ok && t != nil && e.Detail == wire.DetailTombstonesGone {
		t.since = time.Now()
	}
}

// continuesAt reports whether a reader with this start may have read earlier records.
func continuesAt(start wire.Start) bool { return start.From == wire.FromOffset && start.Value > 0 }

// ageOf returns wire.Subscribe.Age for a reader that began at a time, which may be zero.
func ageOf(began time.Time) time.Duration {
	if began.IsZero() {
		return 0
	}
	// The monotonic clock stands still while the machine sleeps.
	return max(time.Since(began), time.Since(began.Round(0)), time.Millisecond)
}
