package env

import (
	"testing"
)

// The fuller the node, the sooner it disconnects a client that does not read its answers. What all clients together may leave, one share
// each, is half a budget.
func TestMostUnsent(t *testing.T) {
	for _, limit := range []int64{96 << 20, 512 << 20, 8 << 30} {
		c := Config{MemoryLimit: limit}.WithDefaults()
		budget := c.OutboundMemory
		if got, want := c.MostUnsent(budget), 2*c.Backlog(); got != want {
			t.Errorf("%d bytes: within the budget %d, want %d", limit, got, want)
		}
		if got := c.MostUnsent(budget*3/2 + 1); got != LargeUnsent {
			t.Errorf("%d bytes: over the budget %d, want %d", limit, got, LargeUnsent)
		}
		if share := c.MostUnsent(2*budget + 1); share > LargeUnsent || share > 4<<10 && share*int64(c.MaxConnections) > budget/2 {
			t.Errorf("%d bytes: far over the budget %d for each of %d connections, budget %d", limit, share, c.MaxConnections, budget)
		}
	}
}
