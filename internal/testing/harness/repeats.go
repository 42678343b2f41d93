package harness

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// Repeats checks the order in which one consumer or queue gives records again. If a record comes again, all later ones
// of its partition must come again too; in a queue, those of its key. Otherwise a program that keeps a copy ends with
// an old value. It is safe for concurrent use.
type Repeats struct {
	byKey bool
	moved chan struct{} // a record has come

	mu      sync.Mutex
	lanes   map[lane]*laneHistory
	repeats int
}

// lane names records that have an order.
type lane struct {
	partition uint32
	key       string
}

type laneHistory struct {
	came []uint64          // offsets, sorted
	owed map[uint64]uint64 // by offset that has to come again: the earlier one that has come again
}

// NewRepeats returns a check for a consumer of one stream or, with byKey, for a queue.
func NewRepeats(byKey bool) *Repeats {
	return &Repeats{byKey: byKey, moved: make(chan struct{}, 1), lanes: make(map[lane]*laneHistory)}
}

// Came notes that a member has got a record.
func (r *Repeats) Came(rec client.Record) {
	at := lane{partition: rec.Partition}
	if r.byKey {
		at.key = string(rec.Key)
		if at.key == "" {
			return // records without a key have no order in a queue
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.lanes[at]
	if h == nil {
		h = &laneHistory{owed: make(map[uint64]uint64)}
		r.lanes[at] = h
	}
	i, again := slices.BinarySearch(h.came, rec.Offset)
	if again {
		r.repeats++
	} else {
		h.came = slices.Insert(h.came, i, rec.Offset)
	}
	delete(h.owed, rec.Offset)
	for _, later := range h.came[i+1:] {
		h.owed[later] = rec.Offset
	}
	select {
	case r.moved <- struct{}{}:
	default:
	}
}

// Check returns how many records have come again. Its error names those that still have to.
func (r *Repeats) Check() (repeats int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for at, h := range r.lanes {
		if owed := slices.Sorted(maps.Keys(h.owed)); len(owed) > 0 {
			err = errors.Join(err, fmt.Errorf(
				"partition %d, key %q: offset %d came after %d later records, from offset %d on, and these did not come again",
				at.partition, at.key, h.owed[owed[0]], len(owed), owed[0]))
		}
	}
	return r.repeats, err
}

// Await is Check, but waits up to limit for the records that have to come again. The members must still run.
func (r *Repeats) Await(limit time.Duration) (repeats int, err error) {
	for late := time.After(limit); ; {
		if repeats, err = r.Check(); err == nil {
			return repeats, nil
		}
		select {
		case <-r.moved:
		case <-late:
			return repeats, err
		}
	}
}
