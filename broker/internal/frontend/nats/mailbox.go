package nats

import "sync"

// mailbox passes functions to the one goroutine that may use some state. Its methods are safe for concurrent use; only
// that goroutine calls run and end.
type mailbox struct {
	// wake gets a value when the goroutine has something to do.
	wake chan struct{}

	mu    sync.Mutex
	work  []func()
	ended bool
}

// newMailbox returns an empty mailbox.
func newMailbox() *mailbox { return &mailbox{wake: make(chan struct{}, 1)} }

// signal wakes the goroutine. It does not wait.
func (b *mailbox) signal() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// do has the goroutine call f. It returns false after end. It does not wait.
func (b *mailbox) do(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return false
	}
	b.work = append(b.work, f)
	b.signal()
	return true
}

// ask has the goroutine call f, and waits until f has returned. It returns false after end.
func (b *mailbox) ask(f func()) bool {
	done := make(chan struct{})
	queued := b.do(func() {
		f()
		close(done)
	})
	if !queued {
		return false
	}
	<-done
	return true
}

// run calls the functions that wait, in order.
func (b *mailbox) run() {
	const last = false
	b.runWaiting(last)
}

// end takes no further functions, and calls those that wait.
func (b *mailbox) end() {
	const last = true
	b.runWaiting(last)
}

func (b *mailbox) runWaiting(last bool) {
	b.mu.Lock()
	work := b.work
	b.work = nil
	b.ended = last
	b.mu.Unlock()
	for _, f := range work {
		f()
	}
}
