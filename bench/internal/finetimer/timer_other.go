//go:build !linux

package finetimer

import "time"

// Timer lets one goroutine sleep.
type Timer struct{}

// New returns a timer. The caller must close it.
func New() (*Timer, error) { return &Timer{}, nil }

// Sleep waits for d.
func (*Timer) Sleep(d time.Duration) { time.Sleep(d) }

// Close frees the timer.
func (*Timer) Close() {}
