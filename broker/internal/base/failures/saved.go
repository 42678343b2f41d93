package failures

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// saved is the stored form of the count of records that a queue has dropped or dead-lettered. It leaves out the
// worker's error text, because that may quote a record, which an erasure would then have to remove.
type saved struct {
	diagnose.Cause
	Total      uint64    `json:"total"`
	Stored     int64     `json:"stored,omitempty"`
	Last       time.Time `json:"last"`
	Terminated bool      `json:"terminated,omitempty"`
}

var savedKinds = []string{diagnose.Dropped, diagnose.DeadLettered}

// Save returns, as JSON, the counts that a restart must not forget; nil if there are none.
func (b *Book) Save() []byte {
	var all []saved
	b.mu.Lock()
	for _, kind := range savedKinds {
		if b.kinds[kind] == nil {
			continue
		}
		for place := b.kinds[kind].Back(); place != nil; place = place.Prev() {
			e := place.Value.(*entry)
			all = append(all, saved{
				Cause:      e.key,
				Total:      e.Total,
				Stored:     e.Stored,
				Last:       e.last,
				Terminated: e.About.Detail == wire.DetailTerminated,
			})
		}
	}
	b.mu.Unlock()
	if all == nil {
		return nil
	}
	text, _ := json.Marshal(all) // fails only after the year 9999
	return text
}

// Restore adds the result of Save. It ignores a text that it cannot read. The metrics do not change.
func (b *Book) Restore(text []byte) {
	var all []saved
	if json.Unmarshal(text, &all) != nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range all {
		if !slices.Contains(savedKinds, s.Kind) {
			continue
		}
		last := time.Now().Add(-max(time.Since(s.Last), 0)) // by the monotonic clock, and not in the future
		if e := b.entryLocked(s.Cause, last); e != nil {
			e.Total += s.Total
			e.Stored = earliest(e.Stored, s.Stored)
			if s.Terminated {
				e.Words = diagnose.Terminated
				e.About.Detail = wire.DetailTerminated
			}
		}
	}
}

// earliest returns the earlier of two times. 0 means unknown, and gives the other time.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
