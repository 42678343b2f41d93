package nats

import "sync"

// This file passes functions to the one goroutine that may use some state.

// Mailbox holds the functions that wait. Its methods are safe for concurrent use; only the goroutine calls Run and End.
type Mailbox struct {
	// Wake gets a value when the goroutine has something to do.
	Wake chan struct{}

	mu    sync.Mutex
	work  []func()
	ended bool
}

// NewMailbox returns an empty inbox.
func NewMailbox() *Mailbox { return &Mailbox{Wake: make(chan struct{}, 1)} }

// Signal wakes the goroutine. It does not wait.
func (b *Mailbox) Signal() {
	select {
	case b.Wake <- struct{}{}:
	default:
	}
}

// Do has the goroutine call f. It returns false after End. It does not wait.
func (b *Mailbox) Do(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return false
	}
	b.work = append(b.work, f)
	b.Signal()
	return true
}

// Ask does what Do does, and waits until f has returned.
func (b *Mailbox) Ask(f func()) bool {
	done := make(chan struct{})
	if !b.Do(func() { f(); close(done) }) {
		return false
	}
	<-done
	return true
}

// Run calls the functions that wait, in order.
func (b *Mailbox) Run() { b.run(false) }

// End takes no further functions, and calls those that wait.
func (b *Mailbox) End() { b.run(true) }

func (b *Mailbox) run(last bool) {
	b.mu.Lock()
	work := b.work
	b.work = nil
	b.ended = last
	b.mu.Unlock()
	for _, f := range work {
		f()
	}
}
