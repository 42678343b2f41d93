package client

import (
	"runtime"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// A worker that panics runs its deferred Close, which hands its records back as untried. So the client first fails the
// record that the worker was processing. Otherwise that record would never reach MaxDeliveries.

// panicked fails the delivery, unless it is empty or has an answer.
func (d Delivery) panicked() {
	d.answer(wire.Consumed{Outcome: wire.OutcomeRetry, Reason: "the worker panicked"})
}

// noteFetched remembers a batch for failFetched.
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
	i := slices.IndexFunc(batch, func(d Delivery) bool { return !*d.answered })
	q.m.mu.Unlock()
	if i >= 0 {
		batch[i].panicked()
	}
}

// notePanic calls m.crashed if this goroutine runs deferred calls because of a panic. It looks at the stack, because
// recover would end the panic.
func (m *member) notePanic() {
	var stack [32]uintptr
	frames := runtime.CallersFrames(stack[:runtime.Callers(0, stack[:])])
	for more := m.crashed != nil; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if f.Function == "runtime.gopanic" {
			m.crashed()
			return
		}
	}
}
