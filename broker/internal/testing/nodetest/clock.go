package nodetest

import (
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
)

// WrongClock is a clock that is right, except during YearAhead.
type WrongClock struct{ years atomic.Int32 }

// Use gives a node this clock.
func (w *WrongClock) Use(c *env.Config) {
	c.Clock = func() time.Time { return time.Now().AddDate(int(w.years.Load()), 0, 0) }
}

// YearAhead calls f while the clock is a year ahead.
func (w *WrongClock) YearAhead(f func()) {
	w.years.Store(1)
	defer w.years.Store(0)
	f()
}
