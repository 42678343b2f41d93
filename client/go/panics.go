package client

import (
	"runtime"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// A queue worker that panics runs its deferred Close, which hands its records back as if they were never tried. A record
// that always causes a panic would then never reach MaxDeliveries. So the client first naks the record that the worker
// was processing.

// failAfterPanic naks the delivery, unless it is empty or already answered.
func (d Delivery) failAfterPanic() {
	d.answer(wire.Consumed{Outcome: wire.OutcomeRetry, Reason: "the worker panicked"})
}

// noteFetched remembers the result of the last Fetch, in case the worker panics while processing it.
func (q *Queue) noteFetched(batch []Delivery) {
	if len(batch) > 0 {
		q.m.mu.Lock()
		defer q.m.mu.Unlock()
		q.fetched = slices.Clone(batch)
	}
}

// failFetched fails the first unanswered record of the last batch.
func (q *Queue) failFetched() {
	q.m.mu.Lock()
	batch := q.fetched
	q.fetched = nil
	i := slices.IndexFunc(batch, func(d Delivery) bool { return !d.answered.given })
	q.m.mu.Unlock()
	if i >= 0 {
		batch[i].failAfterPanic()
	}
}

// notePanic calls m.onPanic if this goroutine runs deferred calls because of a panic. It looks at the stack, because
// recover would end the panic.
func (m *member) notePanic() {
	var stack [32]uintptr
	frames := runtime.CallersFrames(stack[:runtime.Callers(0, stack[:])])
	more := m.onPanic != nil
	for more {
		var f runtime.Frame
		f, more = frames.Next()
		if f.Function == "runtime.gopanic" {
			m.onPanic()
			return
		}
	}
}
