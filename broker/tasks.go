package broker

import "sync"

// tasks are goroutines that the end of the node waits for. The zero value is ready. With a bare sync.WaitGroup, Go must not be called while
// another goroutine waits. Here it may be: either f runs and is waited for, or it does not run.
type tasks struct {
	mu    sync.Mutex // guards ended, and adding to group
	ended bool
	group sync.WaitGroup
}

// Go runs f in a new goroutine and returns true. After end was called, it returns false and does not run f.
func (t *tasks) Go(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return false
	}
	t.group.Go(f)
	return true
}

// end waits for all goroutines. After that none starts.
func (t *tasks) end() {
	t.mu.Lock()
	t.ended = true
	t.mu.Unlock()
	t.group.Wait()
}

// signal wakes the goroutine that waits on c, which has room for one item. It does not block.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // the goroutine has not yet taken the last signal
	}
}
