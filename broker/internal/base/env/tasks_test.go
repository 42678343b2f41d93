package env

import (
	"sync"
	"sync/atomic"
	"testing"
)

// end waits for a task that comes meanwhile, or the task is refused.
func TestTasksEnd(t *testing.T) {
	for range 1000 {
		var ts Tasks
		var ran, running, accepted atomic.Int64
		var starters sync.WaitGroup
		begin := make(chan struct{})
		for range 4 {
			starters.Go(func() {
				<-begin
				for range 20 {
					if ts.Go(func() { running.Add(1); ran.Add(1); running.Add(-1) }) {
						accepted.Add(1)
					}
				}
			})
		}
		close(begin)
		ts.End()
		after := ran.Load()
		if got := running.Load(); got != 0 {
			t.Fatalf("%d run after the end", got)
		}
		starters.Wait()
		if ts.Go(func() {}) {
			t.Fatal("a task was accepted after the end")
		}
		if ran.Load() != after || accepted.Load() != after {
			t.Fatalf("%d had run when end returned, %d in all, %d were accepted", after, ran.Load(), accepted.Load())
		}
	}
}
