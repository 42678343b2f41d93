//go:build !linux

package bench

import "time"

// timer lets one goroutine sleep.
type timer struct{}

func newTimer() (*timer, error) { return &timer{}, nil }

func (*timer) sleep(d time.Duration) { time.Sleep(d) }

func (*timer) close() {}
