package native_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stalled clients fill the inbound budget with large frames. Then the smaller frame of a producer arrives in two parts. The node
// disconnects a stalled client, whichever loop has it, and acks the producer's batch.
func TestLargestIncompleteFrameIsRefusedFirst(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100 << 10, 300 << 10} {
		for between := range 2 { // connections go to the loops in turn
			t.Run(fmt.Sprintf("size=%d/between=%d", size, between), func(t *testing.T) {
				const limit = wire.MaxBatch
				n := StartNode(t, t.TempDir(), func(c *base.Config) { c.InboundMemory, c.FrameTimeout = limit, time.Hour })
				producer := Connect(t, n)
				corr, _ := producer.Open(producer.StreamOf("a"), wire.Open{})
				for range between {
					Connect(t, n)
				}
				stalled := Connect(t, n)
				stalled.Send(wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))[:limit])
				Until(t, "the budget is full", func() bool { return n.Inbound.Load() == limit })

				frame := wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a", Value: strings.Repeat("v", size)}))
				last := len(frame) - 1
				producer.Send(frame[:last])
				if e := stalled.RecvError(wire.CodeOverloaded); !e.Retriable() || e.Bits&wire.ErrorEndsConnection == 0 {
					t.Errorf("%+v", e)
				}
				Until(t, "only the producer's frame waits", func() bool { return n.Inbound.Load() == int64(last) })
				producer.Send(frame[last:])
				producer.Acks(corr, 0, 1)
			})
		}
	}
}

// A large frame whose connection has closed does not let smaller frames exceed the budget.
func TestClosedConnectionLeavesInboundBudget(t *testing.T) {
	t.Parallel()
	const part = 400 << 10
	n := StartNode(t, t.TempDir(), func(c *base.Config) { c.InboundMemory, c.FrameTimeout = wire.MaxBatch, time.Hour })
	begin := func(size int) *WireClient {
		p := Connect(t, n)
		p.Send(wire.AppendPublish(nil, 1, make([]byte, size))[:part])
		return p
	}
	large := begin(wire.MaxBatch)
	Until(t, "the large frame waits", func() bool { return n.Inbound.Load() == part })
	large.Conn.Close()
	Until(t, "its connection has closed", func() bool { return n.Inbound.Load() == 0 })
	begin(part)
	begin(part)
	Until(t, "two frames wait", func() bool { return n.Inbound.Load() == 2*part })
	begin(part).RecvError(wire.CodeOverloaded)
}
