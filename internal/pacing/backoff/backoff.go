// Package backoff has the pauses between attempts: how long they are, and how to wait for one. A caller that needs
// jitter adds it.
package backoff

import (
	"context"
	"time"
)

// Sleep waits for d, and reports whether that time passed before ctx ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Doubled returns first, doubled n times, but at most limit. n must not be negative.
func Doubled(first, limit time.Duration, n int) time.Duration {
	if first > limit>>n { // first<<n could overflow
		return limit
	}
	return first << n
}

// Pauses is a series of pauses that double. It is not safe for concurrent use.
type Pauses struct {
	First, Limit time.Duration

	taken int
}

// Next returns the next pause.
func (p *Pauses) Next() time.Duration {
	d := Doubled(p.First, p.Limit, p.taken)
	p.taken++
	return d
}

// Sleep waits for the next pause, and reports whether it passed before ctx ended.
func (p *Pauses) Sleep(ctx context.Context) bool { return Sleep(ctx, p.Next()) }

// Reset begins the series again.
func (p *Pauses) Reset() { p.taken = 0 }
