package memory

import (
	"context"
	"sync"
	"time"
)

// A large request or answer would take most of Memory.Transit, and get all small ones refused. So its account first waits
// in Memory.LargeTransit. What it takes then counts there.

// credit is the reservation of an account.
type credit struct {
	reserved *Reservation
	used     int64         // of the account's bytes, those that it covers
	ending   bool          // it covers no further bytes
	ended    chan struct{} // closed when it is released
}

// AwaitLarge waits until the account may take so many bytes beside its budget. It first waits for the bytes of an earlier
// EndLarge to be given back. The reservation lasts until EndLarge or Close.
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

// EndLarge releases the reservation as soon as so many bytes are given back. All other bytes that it covers count in the
// budget from now on: they may be the beginning of a message that waits for the next reservation. A second call does nothing.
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
	return a.large != nil, a.large != nil && a.large.reserved.line.Crowded()
}

// Hurry guards one read from a client, or one write to it, which has the usual time from since on. If others wait for
// the account's reservation, the client has only an eighth of that: then Hurry calls setDeadline with a past time. The
// others may come at any moment before stop.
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
		case timer == nil:
		case blocks:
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

// hurryEvery is how often Hurry looks for others once the client is late.
const hurryEvery = time.Second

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

// coverLocked applies a change to the credit as far as it can, and returns the rest.
func (a *Account) coverLocked(bytes int64) int64 {
	c := a.large
	switch {
	case bytes < 0:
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
	return bytes
}

// ReadLarge returns the result of read, for which the account needs copies times its size. If the result is large and
// has to wait for that, ReadLarge drops it meanwhile, and calls read again.
func ReadLarge[Result any](ctx context.Context, a *Account, copies int, read func() (_ Result, size int, _ error)) (Result, error) {
	now, stop := context.WithCancel(ctx)
	stop()
	busy, _ := a.HasLarge() // with its request, so it would wait for itself
	for {
		result, size, err := read()
		if err != nil || size < LargeBytes || busy || a.AwaitLarge(now, copies*size) == nil {
			return result, err
		}
		if err := a.AwaitLarge(ctx, copies*(size+LargeBytes/2)); err != nil { // the next result may have a few more records
			return *new(Result), err
		}
	}
}
