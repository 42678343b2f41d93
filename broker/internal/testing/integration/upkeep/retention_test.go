package upkeep_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Records beyond the limit are deleted when a segment is sealed. A fast publisher could store gigabytes before the keeper looks at all
// streams.
func TestRetentionFollowsSegments(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.KeepInterval = time.Hour })
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "a", Retention: wire.Retention{MaxBytes: 1 << 20}})
	corr, _ := p.Open(st, wire.Open{})
	value := strings.Repeat("x", 100_000)
	published := uint64(0)
	Eventually(t, "the first records go", func() bool {
		for range 10 {
			p.Send(wire.AppendPublish(nil, corr, Batch(t, published, Message{Subject: "a", Key: "", Value: value})))
			p.Acks(corr, published, published+1)
			published++
		}
		h, _ := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}})
		return h.LogStart > 0
	})
}

// Retention by age also deletes records that are too few to fill a segment.
func TestQuietStreamsExpire(t *testing.T) {
	var now atomic.Int64
	now.Store(time.Now().UnixMilli())
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.KeepInterval = 10 * time.Millisecond
		c.ClockSettle = time.Millisecond
		c.Clock = func() time.Time { return time.UnixMilli(now.Load()) }
	})
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "a", Retention: wire.Retention{MaxAge: time.Hour}})
	p.Fill(st, 0, Values("a", 5, "old%d"))
	now.Add(2 * time.Hour.Milliseconds())
	Eventually(t, "the log starts at offset 5", func() bool {
		h, _ := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}})
		return h.LogStart == 5
	})
	p.Fill(st, 0, Values("a", 1, "new%d"))
	if _, got := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20}); len(got) != 1 || got[0].Offset != 5 {
		t.Errorf("%+v", got)
	}
}
