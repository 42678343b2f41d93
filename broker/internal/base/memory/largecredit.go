package memory

import (
	"context"
	"sync"
	"time"
)

// A large request or answer would take most of Memory.Transit, and the node would refuse all small ones. So its account
// first waits for a reservation in Memory.LargeTransit. The bytes that the account then takes count there, instead of
// in its own budget.

// credit is an account's reservation in Memory.LargeTransit.
type credit struct {
	reserved *Reservation
	used     int64         // how many of the account's bytes it covers
	ending   bool          // it covers no further bytes
	ended    chan struct{} // closed when it is released
}

// AwaitLarge waits for a reservation of this many bytes in addition to the account's budget. If the account has an
// earlier reservation that is too small or ending, it first waits until that is released. The reservation lasts until
// EndLarge or Close.
//
// Errors: *FullError, when ctx ends; TOO_LARGE if the node has too little memory even for this alone.
func (a *Account) AwaitLarge(ctx context.Context, bytes int) error {
	line := &a.budget.of.LargeTransit
	if most := 2 * line.Limit(); int64(bytes) > most {
		return tooLarge(most)
	}
	a.mu.Lock()
	last := a.large
	enough := last != nil && !last.ending && last.reserved.bytes-last.used >= int64(bytes)
	a.mu.Unlock()
	if enough {
		return nil
	}
	if last != nil {
		// An account has one reservation at a time. Waiting for a second while holding the first could deadlock with
		// another account that does the same.
		a.EndLarge(0)
		select {
		case <-last.ended:
		case <-ctx.Done():
			return line.Full()
		}
	}
	r, err := line.Await(ctx, bytes)
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || a.large != nil { // another goroutine was faster, and the bytes count in the budget
		r.Release()
	} else {
		a.large = &credit{reserved: r, ended: make(chan struct{})}
	}
	return nil
}

// EndLarge releases the reservation as soon as the account has given back this many bytes. All other bytes that it
// covers move to the account's budget now, because they may be the start of a message that waits for the next
// reservation. A second call does nothing.
func (a *Account) EndLarge(bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.large; c != nil && !c.ending {
		others := max(c.used-bytes, 0)
		c.used -= others
		_ = a.changeLocked(others, forced)
		a.endLargeLocked()
	}
}

// HasLarge reports whether the account has a reservation, and whether others wait for one meanwhile.
func (a *Account) HasLarge() (has, blocks bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	has = a.large != nil
	return has, has && a.large.reserved.line.Crowded()
}

// Hurry keeps a slow client from holding a reservation that others wait for. It watches one read from the client, or
// one write to it, which began at since and has the timeout usual. If others wait once an eighth of that time has
// passed, or at any later moment before stop, Hurry calls setDeadline with a time in the past.
func (a *Account) Hurry(since time.Time, usual time.Duration, setDeadline func(time.Time) error) (stop func()) {
	if has, _ := a.HasLarge(); !has {
		return func() {}
	}
	var mu sync.Mutex // guards timer, which is nil after stop
	var timer *time.Timer
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(time.Until(since.Add(usual/8)), func() {
		mu.Lock()
		defer mu.Unlock()
		switch _, blocks := a.HasLarge(); {
		case timer == nil: // stop has run, so the read or write is over
		case blocks: // a deadline in the past makes the read or write fail
			_ = setDeadline(since)
		default:
			timer.Reset(hurryEvery)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// hurryEvery is how often Hurry checks for waiting callers once the client is late.
const hurryEvery = time.Second

// endLargeLocked marks the reservation as ending, and releases it if it covers no bytes.
func (a *Account) endLargeLocked() {
	if c := a.large; c != nil {
		c.ending = true
		if c.used == 0 {
			a.large = nil
			c.reserved.Release()
			close(c.ended)
		}
	}
}

// coverLocked applies a change of the account's bytes to its reservation as far as possible, and returns the rest.
func (a *Account) coverLocked(bytes int64) int64 {
	c := a.large
	switch {
	case bytes < 0:
		// Bytes that are given back come off the reservation first, so that it can be released early.
		back := min(-bytes, c.used)
		c.used -= back
		if c.ending {
			a.endLargeLocked()
		}
		return bytes + back
	case !c.ending && c.used+bytes <= c.reserved.bytes:
		c.used += bytes
		return 0
	}
	// The bytes do not fit, or the reservation is ending. All of them count in the account's own budget.
	return bytes
}

// ReadLarge returns the result of read. For a large result, it reserves copies times its size. If it has to wait for
// that memory, it drops the result, waits, and calls read again.
func ReadLarge[Result any](ctx context.Context, a *Account, copies int,
	read func() (_ Result, size int, _ error)) (Result, error) {
	expired, stop := context.WithCancel(ctx) // with it, AwaitLarge succeeds only if it need not wait
	stop()
	hasReservation, _ := a.HasLarge() // if its request holds a reservation, the account would wait for itself
	for {
		result, size, err := read()
		if err != nil || size < LargeBytes || hasReservation || a.AwaitLarge(expired, copies*size) == nil {
			return result, err
		}
		// The next result may have a few more records.
		if err := a.AwaitLarge(ctx, copies*(size+LargeBytes/2)); err != nil {
			return *new(Result), err
		}
	}
}
