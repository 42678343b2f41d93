package env

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

// What the node promises to hold at most fits into its memory limit, whatever that is.
func TestMemorySharesFit(t *testing.T) {
	for _, limit := range []int64{32 << 20, 96 << 20, 1 << 30, 64 << 30} {
		c := Config{MemoryLimit: limit, DataDir: "x"}.WithDefaults()
		if err := c.Validate(); err != nil {
			t.Errorf("%d: %v", limit, err)
		}
		m := memory.New(limit)
		sum := c.PublishMemory + c.HotMemory + c.OutboundMemory + c.InboundMemory + m.Total()
		if sum > limit*7/8 {
			t.Errorf("limit %d: %d promised", limit, sum)
		}
		if each := c.SmallPart() * int64(c.MaxConnections); each > c.InboundMemory {
			t.Errorf("limit %d: small parts of all connections are %d, of %d", limit, each, c.InboundMemory)
		}
	}
}
