package disk

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

// ClusterTime corrects this node's clock while that is far ahead of the clocks of most nodes. By its own clock, this
// node would hide records whose TTL is not over, and consumers would commit past them. It is safe for concurrent use.
type ClusterTime struct {
	now atomic.Pointer[func() time.Time] // returns the median time of the nodes; nil while this clock is not ahead
}

// Note compares the clock of this node with those of others. With fewer than two others, the last result stays.
func (c *ClusterTime) Note(own time.Time, others []time.Time) {
	if len(others) < 2 {
		return
	}
	all := append([]time.Time{own}, others...)
	slices.SortFunc(all, time.Time.Compare)
	median := all[len(all)/2]
	readAt := time.Now()
	if own.Sub(median) <= diagnose.MostClockSpread {
		c.now.Store(nil)
		return
	}
	now := func() time.Time { return median.Add(time.Since(readAt)) }
	c.now.Store(&now)
}

// Cap returns own, a reading of this node's clock, or the time of most nodes if that clock is far ahead.
func (c *ClusterTime) Cap(own time.Time) time.Time {
	if now := c.now.Load(); now != nil && own.Sub((*now)()) > diagnose.MostClockSpread {
		return (*now)()
	}
	return own
}
