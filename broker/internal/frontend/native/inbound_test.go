package native_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stalled clients fill the inbound budget. Producers that have had an ack can still send frames in parts, within the reserve.
func TestInboundReserve(t *testing.T) {
	t.Parallel()
	const limit = 2 * wire.MaxBatch
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.InboundMemory, c.FrameTimeout, c.IdleTimeout = limit, time.Hour, time.Hour
	})
	holds := func(what string, reserved int) {
		t.Helper()
		Eventually(t, what, func() bool { return n.Inbound.Load() == limit && n.InboundReserve.Load() == int64(reserved) })
	}
	stalled := []*WireClient{Connect(t, n), Connect(t, n)}
	for _, p := range stalled {
		p.Send(wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))[:limit/2])
	}
	holds("the budget is full", 0)

	batch := Batch(t, 0, Message{Subject: "a", Value: strings.Repeat("v", 300<<10)}) // one fits into the reserve
	part := wire.HeaderBytes + len(batch) - 1
	begin := func(acked bool) (*WireClient, uint32) { // sends all but the last byte
		p := Connect(t, n)
		st := p.StreamOf("a")
		if acked {
			p.Fill(st, 0, Values("a", 1, "%d"))
		}
		corr, _ := p.Open(st, wire.Open{})
		p.Send(wire.AppendPublish(nil, corr, batch)[:part])
		return p, corr
	}

	newcomer, _ := begin(false)
	newcomer.RecvError(wire.CodeOverloaded)

	first, corr := begin(true)
	holds("the producer's frame is in the reserve", part)
	second, _ := begin(true)
	second.RecvError(wire.CodeOverloaded)
	first.Send(batch[len(batch)-1:])
	first.Acks(corr, 0, 1)
	holds("an ack and a refusal free the reserve", 0)

	third, _ := begin(true)
	holds("the next frame is in the reserve", part)
	third.Conn.Close()
	holds("a closed connection frees the reserve", 0)

	// A frame in the reserve has the short timeout, even if the budget is free again.
	fourth, _ := begin(true)
	holds("the last frame is in the reserve", part)
	for _, p := range stalled {
		p.Conn.Close()
	}
	Eventually(t, "the budget is free", func() bool { return n.Inbound.Load() == 0 })
	onSession(n, func(s *native.Session) { s.CheckDeadlines(time.Now().Add(time.Hour / 4)) })
	fourth.RecvError(wire.CodeIdle)
	Eventually(t, "the reserve is free", func() bool { return n.InboundReserve.Load() == 0 })
}
