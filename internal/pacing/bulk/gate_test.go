package bulk

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

// load has 16 workers that take steps of a MiB, and one writer with a small write every 2 ms.
type load struct {
	Gate
	stepTime  time.Duration
	smallTime func(steps int64) time.Duration // by the steps in flight; nil: no small writes

	running, most, done atomic.Int64 // steps
}

// run returns the most steps in flight, and how many have ended, in the second that follows a warm-up.
func (l *load) run(t *testing.T) (most, done int64) {
	synctest.Test(t, func(*testing.T) {
		var all sync.WaitGroup
		var ended atomic.Bool
		repeat := func(f func()) {
			all.Go(func() {
				for !ended.Load() {
					f()
				}
			})
		}
		if l.smallTime != nil {
			repeat(func() {
				began := l.BeginSmall()
				time.Sleep(l.smallTime(l.running.Load()))
				l.EndSmall(began)
				time.Sleep(2 * ms)
			})
		}
		time.Sleep(time.Second)
		for range 16 {
			repeat(func() {
				defer l.Step(1 << 20)()
				if n := l.running.Add(1); n > l.most.Load() {
					l.most.Store(n)
				}
				time.Sleep(l.stepTime)
				l.running.Add(-1)
				l.done.Add(1)
			})
		}
		time.Sleep(10*time.Second + time.Microsecond)
		l.most.Store(l.running.Load())
		l.done.Store(0)
		time.Sleep(time.Second)
		most, done = l.most.Load(), l.done.Load()
		ended.Store(true)
		all.Wait()
	})
	return most, done
}

func delayedBy(each time.Duration) func(int64) time.Duration {
	return func(steps int64) time.Duration { return ms + each*time.Duration(steps) }
}

func TestFullSpeedIfNobodyIsHarmed(t *testing.T) {
	off := &load{smallTime: delayedBy(20 * ms)}
	off.SetOff(true)
	for name, l := range map[string]*load{
		"alone":     {},
		"no delay":  {smallTime: delayedBy(0)},
		"slow disk": {smallTime: func(int64) time.Duration { return 30 * ms }},
		"off":       off,
	} {
		l.stepTime = 10 * ms
		if _, done := l.run(t); done != 1600 {
			t.Errorf("%s: %d steps, want 1600", name, done)
		}
	}
}

// Writes are late from seven steps on. No step ends at the instant at which a write begins, or the scheduler would decide
// how many steps that write sees.
func TestWindowFollowsTheDelay(t *testing.T) {
	l := &load{stepTime: 2*ms + time.Nanosecond, smallTime: delayedBy(ms / 2)}
	if most, done := l.run(t); most > 8 || done < 4*500 {
		t.Errorf("up to %d steps at once, and %d in all", most, done)
	}
}

// Alone, one step at a time makes 500 a second.
func TestOverdueWritesTakeABoundedShare(t *testing.T) {
	l := &load{stepTime: 2 * ms}
	began := false
	l.smallTime = func(steps int64) time.Duration {
		if began = began || steps > 0; began {
			return 200 * ms
		}
		return ms
	}
	if most, done := l.run(t); most != 1 || done < 340 || done > 380 || l.Waited() == 0 {
		t.Errorf("up to %d steps at once, and %d in all, after waits of %v", most, done, l.Waited())
	}
}

func TestStepsBeginWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Gate
		began := g.BeginSmall()
		g.Step(1 << 20)
		if g.UrgentStep(1 << 20); time.Since(began) != 0 {
			t.Error("the urgent step has waited")
		}
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() { g.Step(1 << 20) })
		}
		if all.Wait(); time.Since(began) != stuckAfter {
			t.Errorf("the steps have waited for %v", time.Since(began))
		}
	})
}
