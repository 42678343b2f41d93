package native_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream is deleted and undeleted. Its readers go on where they stood. They get no record twice, and a reader that began with the next
// record gets no old one.
func TestSubscriptionsGoOnAfterUndelete(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev = false })
	a := Administer(t, n)
	a.Create(&adminv1.Stream{Name: "orders", Partitions: 2})
	p := Connect(t, n)
	st := p.StreamOf("orders")
	p.Fill(st, 0, Values("orders", 3, "old %d"))
	first, next := Connect(t, n), Connect(t, n)
	firstCorr := first.Subscribe(wire.Subscribe{Filter: "orders", Start: wire.Start{From: wire.FromFirst}})
	nextCorr := next.Subscribe(wire.Subscribe{Filter: "orders", Start: wire.Start{From: wire.FromNext}})
	first.Receive(firstCorr, 3)
	for i := range 3 {
		a.Delete("orders")
		first.RecvError(wire.CodeUnknownStream)
		next.RecvError(wire.CodeUnknownStream)
		if _, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Name: "orders"}); err != nil {
			t.Fatal(err)
		}
		p.Fill(st, 0, Values("orders", 1, "new %d"))
		for _, got := range [][]Delivered{first.Receive(firstCorr, 1), next.Receive(nextCorr, 1)} {
			if len(got) != 1 || got[0].Offset != uint64(3+i) {
				t.Fatalf("got %+v, want offset %d", got, 3+i)
			}
		}
	}
	gone := a.Delete("orders")
	first.RecvError(wire.CodeUnknownStream)
	next.RecvError(wire.CodeUnknownStream)
	late := Connect(t, n) // it subscribes while the stream is deleted, and knows where it stood
	lateCorr := late.Subscribe(wire.Subscribe{Filter: "orders", Start: wire.Start{From: wire.FromFirst}, Positions: []wire.Position{{Stream: st.ID, Partition: 0, Offset: 5}}})
	if _, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: gone.Id}); err != nil {
		t.Fatal(err)
	}
	if got := late.Receive(lateCorr, 1); got[0].Offset != 5 {
		t.Errorf("got %+v, want offset 5", got)
	}
	gone = a.Delete("orders")
	if _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Id: gone.Id}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "nothing is remembered of a purged stream", func() bool {
		var left atomic.Int64
		onSession(n, func(s *native.Session) { left.Add(int64(s.Remembered())) })
		return left.Load() == 0
	})
	for _, p := range []*WireClient{first, next, p, late} {
		p.Conn.Close()
	}
	Eventually(t, "nothing of it is left", func() bool { return n.Memory.State.Used() == 0 })
}

// grown returns the only partition, its stream, and the stream as it would be with another subject.
func grown(t *testing.T, n *node.Node) (key replica.Key, p *replica.Partition, st *catalog.Stream) {
	t.Helper()
	for key, p = range n.Replicas.Partitions.All() {
		next := *p.Stream()
		next.Subjects = append([]string{"bills"}, next.Subjects...)
		next.Revision++
		return key, p, &next
	}
	t.Fatal("no partition")
	return key, nil, nil
}

// onSession has the loop of the only session call f.
func onSession(n *node.Node, f func(*native.Session)) {
	n.Server.EachLoopWait(func(l *native.Loop) {
		for s := range l.Sessions() {
			f(s)
		}
		l.Flush()
	})
}

// A subscription may still be looking for the time at which it begins when its stream is updated. It then does not begin elsewhere. It goes
// on, although the search, which is useless after the update, holds all its credit.
func TestNarrowKeepsTheStart(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.Fill(p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1}), 0, Values("orders.a", 2, "%d"))
	key, part, st := grown(t, n)
	const corr = 1000
	onSession(n, func(s *native.Session) {
		later := wire.Start{From: wire.FromTime, Value: uint64(time.Now().Add(time.Hour).UnixMilli())}
		if err := s.Subscribe(corr, &wire.Subscribe{Filter: "orders.>", Start: later, Credit: 1000}); err != nil {
			t.Error(err)
		}
		if c := s.Conversations()[corr].(*native.Subscription).Cursors()[key]; c.Located() || c.Filter() != "" {
			t.Error("the start is resolved, or there is a filter: this tests nothing")
		}
		s.Narrow([]*replica.Partition{part}, st) // before the reader's answer, which comes to this loop
	})
	Eventually(t, "located", func() (located bool) {
		onSession(n, func(s *native.Session) {
			c := s.Conversations()[corr].(*native.Subscription).Cursors()[key]
			if located = c.Located(); located && c.Next() != 2 {
				t.Errorf("it begins at %d, want 2", c.Next())
			}
		})
		return located
	})
	p.Recv(wire.OpOK)
	Alive(t, p) // no RECORDS came before this
}

// A subscription that begins after cursors got their filters, and before the stream has its new subjects, has a filter too.
func TestSubscriptionInTheMiddleOfAnUpdate(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	key, part, st := grown(t, n)
	part.Announce(st)
	const corr = 1000
	onSession(n, func(s *native.Session) {
		if err := s.Subscribe(corr, &wire.Subscribe{Filter: "orders.>", Start: wire.Start{From: wire.FromNext}, Credit: 1 << 20}); err != nil {
			t.Error(err)
		}
		if s.Conversations()[corr].(*native.Subscription).Cursors()[key].Filter() == "" {
			t.Error("the subscription would see bills, and asked for orders.>")
		}
	})
}
