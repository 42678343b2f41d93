package env

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// Tasks is a set of goroutines that the node waits for when it stops. The zero value is ready. Unlike with a
// sync.WaitGroup, Go may be called while End waits: either f runs and is waited for, or it does not run.
type Tasks struct {
	mu    sync.Mutex // guards ended, and adding to group
	ended bool
	group sync.WaitGroup
}

// Go runs f in a new goroutine and returns true. After End was called, it returns false and does not run f.
func (t *Tasks) Go(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return false
	}
	t.group.Go(f)
	return true
}

// End waits for all goroutines. After that none starts.
func (t *Tasks) End() {
	t.mu.Lock()
	t.ended = true
	t.mu.Unlock()
	t.group.Wait()
}

// Signal wakes the goroutine that waits on c, which has room for one item. It does not block.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // the goroutine has not yet taken the last signal
	}
}

// ErrPanic stands for a panic that was recovered and logged. The client learns only that the node failed.
var ErrPanic = errors.New("the node panicked; see above in the log")

// Guarded calls work, and turns a panic into an error. It is for work outside the event loops. work has to release its
// locks by defer. A panic cannot leave the data under those locks half changed: it is replaced as a whole, or belongs
// to the catalog, which proposes a change before it applies it.
func (env *Env) Guarded(work func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			env.Log.Error("panic while serving a request", zap.Any("panic", r), zap.ByteString("stack", debug.Stack()))
			err = ErrPanic
		}
	}()
	return work()
}

// Pause sleeps for this time. It returns false if the node stops before that.
func (env *Env) Pause(wait time.Duration) bool { return backoff.Sleep(env.Ctx, wait) }

// Every yields each time the interval has passed, until the node stops.
func (env *Env) Every(interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-env.Ctx.Done():
				return
			}
			if !yield() {
				return
			}
		}
	}
}

// Yield lets small writes go first. Background work that reads and writes much calls it after about each MiB. It
// returns an error when the node stops.
func (env *Env) Yield(int64) error {
	env.Bulk.Step(1 << 20)()
	return env.Ctx.Err()
}

// Pace returns a function that limits I/O to rate bytes per second: it sleeps for as long as the given bytes take. That
// function returns an error when the node stops.
func (env *Env) Pace(rate int64) func(bytes int64) error {
	return func(bytes int64) error {
		env.Pause(time.Duration(bytes) * time.Second / time.Duration(rate))
		return env.Ctx.Err()
	}
}

// TaskFailed counts a failed attempt of a background task that the node will repeat. task is one of a few names.
func (env *Env) TaskFailed(task string, st *catalog.Stream, err error) {
	f := diagnose.Failure{
		Kind:   diagnose.Background,
		Reason: task,
		Stream: st.ID,
		Words:  fmt.Sprintf("stream %s: %v", st.Name, err),
	}
	if env.Failures.Add(f) {
		env.Log.Warn("a background task has failed; the node will try again",
			zap.String("task", task), zap.String("stream", st.Name), zap.Error(err))
	}
}
