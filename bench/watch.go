package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrNoAnswer means that a workload stopped because records were in flight and no answer arrived within its Timeout.
var ErrNoAnswer = errors.New("no answer came")

// Watch calls late once, as soon as calls are in flight and no answer has arrived for timeout. With timeout 0 it never
// does. counts returns the calls sent and answered so far. The returned function stops the watch.
func Watch(timeout time.Duration, counts func() (sent, answered uint64), late func()) (stop func()) {
	if timeout == 0 {
		return func() {}
	}
	done := make(chan struct{})
	go func() {
		tick := time.NewTicker(max(timeout/10, time.Millisecond))
		defer tick.Stop()
		last := uint64(0)
		since := time.Now()
		for {
			select {
			case <-done:
				return
			case now := <-tick.C:
				sent, answered := counts()
				if answered == sent || answered != last {
					last = answered
					since = now
				} else if now.Sub(since) > timeout {
					late()
					return
				}
			}
		}
	}()
	return sync.OnceFunc(func() { close(done) })
}

// noAnswer returns a function that ends a workload with ErrNoAnswer.
func noAnswer(cancel context.CancelCauseFunc, timeout time.Duration) func() {
	return func() { cancel(fmt.Errorf("%w for %v", ErrNoAnswer, timeout)) }
}

// withTimeout returns ctx with a timeout. With timeout 0 it returns ctx itself, because a connection may live as long
// as the context with which it was opened.
func withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, timeout)
}
