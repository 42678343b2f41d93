package disk_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// When the clock jumps forward by a year, nothing is deleted at once. If the clock stays there, old records are deleted in the end.
func TestClockJumps(t *testing.T) {
	t.Parallel()
	for _, settle := range []time.Duration{time.Hour, time.Millisecond} {
		t.Run(fmt.Sprint(settle), func(t *testing.T) {
			var now, looks atomic.Int64
			now.Store(time.Now().UnixMilli())
			core, logs := observer.New(zapcore.WarnLevel)
			n := StartNode(t, t.TempDir(), func(c *env.Config) {
				c.KeepInterval, c.DeleteGrace, c.ClockSettle = time.Millisecond, 24*time.Hour, settle
				if settle < time.Hour {
					c.DeleteGrace = 500 * time.Millisecond // it has to pass again after the jump; before that, the clock stands still
				}
				c.Clock = func() time.Time { looks.Add(1); return time.UnixMilli(now.Load()) }
				c.Logger = zap.New(core)
			})
			p := Connect(t, n)
			st := p.Create(wire.CreateStream{Name: "a", Retention: wire.Retention{MaxAge: 7 * 24 * time.Hour}})
			p.Fill(st, 0, Values("a", 5, "old%d"))
			gone := p.Create(wire.CreateStream{Name: "b"})
			p.Send((&wire.DeleteStream{Name: "b"}).AppendTo(nil, p.Next()))
			p.Recv(wire.OpOK)

			now.Add(time.Duration(365 * 24 * time.Hour).Milliseconds())
			deadline := time.Now().Add(Patience)
			for from := looks.Load(); looks.Load() < from+20; { // rounds of the keeper
				if time.Now().After(deadline) {
					t.Fatal("the keeper does not look at the clock")
				}
			}
			expired := func() bool {
				h, _ := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}})
				return h.LogStart == 5 && n.Catalog.State().Streams[gone.ID] == nil
			}
			if settle == time.Hour {
				if h, got := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}}); h.LogStart != 0 || len(got) != 5 {
					t.Errorf("after the jump: log start %d, %d records", h.LogStart, len(got))
				}
				if n.Catalog.State().Streams[gone.ID] == nil {
					t.Error("the deleted stream was purged before its grace time")
				}
			} else {
				for !expired() {
					if time.Now().After(deadline) {
						t.Fatal("nothing is deleted, although the clock is steady")
					}
				}
			}
			warned := 0
			for _, e := range logs.All() {
				if strings.Contains(e.Message, "the clock jumped by") {
					warned++
				}
			}
			if warned != 1 {
				t.Errorf("%d warnings about one jump", warned)
			}
		})
	}
}

// A clock that is wrong at a start must not cause a loss. Neither the records of a deleted stream go, nor, after another restart, records
// that are old by that clock, although it has stamped new records meanwhile.
func TestClockJumpsAcrossRestarts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var now, looks atomic.Int64
	now.Store(time.Now().UnixMilli())
	start := func() *node.Node {
		n := StartNode(t, dir, func(c *env.Config) {
			c.KeepInterval = time.Millisecond
			c.Clock = func() time.Time { looks.Add(1); return time.UnixMilli(now.Load()) }
		})
		from := looks.Load()
		Eventually(t, "the keeper looks at the clock", func() bool { return looks.Load() > from+20 })
		return n
	}
	n := start()
	p := Connect(t, n)
	const week = 7 * 24 * time.Hour
	p.Fill(p.Create(wire.CreateStream{Name: "a", Retention: wire.Retention{MaxAge: week}}), 0, Values("a", 5, "old%d"))
	gone := Administer(t, n).Delete("a")
	StopNode(t, n)

	now.Add(365 * 24 * time.Hour.Milliseconds())
	n = start()
	a := Administer(t, n)
	back, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: gone.Id})
	if err != nil {
		t.Fatalf("a deleted stream is lost to a clock that jumped: %v", err)
	}
	p = Connect(t, n)
	p.Fill(p.Create(wire.CreateStream{Name: "b"}), 0, Values("b", 1, "new%d")) // stamped by that clock
	a.Delete("b")
	StopNode(t, n)

	n = start()
	p = Connect(t, n)
	if h, got := p.Fetch(wire.Fetch{Stream: back.Stream.Id, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}}); h.LogStart != 0 || len(got) != 5 {
		t.Errorf("log start %d, %d records, want 0 and 5", h.LogStart, len(got))
	}
	StopNode(t, n)

	now.Add(-365 * 24 * time.Hour.Milliseconds()) // an operator has corrected the clock
	n = start()
	if noted, err := n.Disk.Data.ReadClock(); !noted.Doubted || err != nil {
		t.Errorf("the doubt has ended before the clock was steady: %+v, %v", noted, err)
	}
}

// A doubt that has passed is not noted for the next start.
func TestClockSettles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var now, looks atomic.Int64
	now.Store(time.Now().UnixMilli())
	n := StartNode(t, dir, func(c *env.Config) {
		c.KeepInterval, c.ClockSettle, c.DeleteGrace = time.Millisecond, 500*time.Millisecond, time.Millisecond
		c.Clock = func() time.Time { looks.Add(1); return time.UnixMilli(now.Load()) }
	})
	from := looks.Load()
	Eventually(t, "the keeper looks at the clock", func() bool { return looks.Load() > from+20 })
	now.Add(time.Hour.Milliseconds())
	doubted := func() bool {
		noted, err := n.Disk.Data.ReadClock()
		return noted.Doubted && err == nil
	}
	Eventually(t, "the clock is in doubt", doubted)
	Eventually(t, "it is believed again", func() bool { return !doubted() })
}

// The clock jumps, and the node is killed before it looks at the clock again. Records that this clock has stamped meanwhile do not prove
// that it is right.
func TestClockJumpsBeforeAKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var now atomic.Int64
	now.Store(time.Now().UnixMilli())
	start := func() *node.Node {
		return StartNode(t, dir, func(c *env.Config) {
			c.KeepInterval = time.Hour
			c.Clock = func() time.Time { return time.UnixMilli(now.Load()) }
		})
	}
	noted := func(n *node.Node) (c disk.ClockNote) {
		Eventually(t, "the clock is noted", func() (ok bool) {
			c, _ = n.Disk.Data.ReadClock()
			return !c.Seen.IsZero()
		})
		return c
	}
	n := start()
	if c := noted(n); c.Doubted {
		t.Fatal("the clock of a new node is in doubt")
	}
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "a", Retention: wire.Retention{MaxAge: 7 * 24 * time.Hour}})
	p.Fill(st, 0, Values("a", 5, "old%d"))
	now.Add(365 * 24 * time.Hour.Milliseconds())
	p.Fill(p.Create(wire.CreateStream{Name: "b"}), 0, Values("b", 1, "new%d"))
	StopNode(t, n) // the node stops without looking at the clock

	n = start()
	Eventually(t, "the clock is in doubt", func() bool { return noted(n).Doubted })
	p = Connect(t, n)
	if h, got := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Start: wire.Start{From: wire.FromFirst}}); h.LogStart != 0 || len(got) != 5 {
		t.Errorf("log start %d, %d records, want 0 and 5", h.LogStart, len(got))
	}
}
