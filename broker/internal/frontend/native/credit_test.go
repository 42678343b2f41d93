package native_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestCredit(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	st := p.StreamOf("a")
	for range 5 { // five entries, so five frames at least
		p.Fill(st, 0, Values("a", 1, "0123456789%d"))
	}
	sub := q.Subscribe(wire.Subscribe{Filter: "a", Credit: 1})
	f := q.Recv(wire.OpRecords) // exceeds the credit
	size := uint64(len(f.Body) + wire.HeaderBytes)
	_, got := Records(t, f)
	q.Send(wire.Credit{Bytes: size - 1}.AppendTo(nil, sub)) // pays back the debt, and leaves no credit
	q.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 900))
	q.Recv(wire.OpPong) // no RECORDS came before it
	q.Send(wire.Credit{Bytes: 1 << 20}.AppendTo(nil, sub))
	for len(got) < 5 {
		_, more := Records(t, q.Recv(wire.OpRecords))
		got = append(got, more...)
	}
	for i, r := range got {
		if r.Offset != uint64(i) {
			t.Fatalf("%+v", got)
		}
	}
	q.Send(wire.AppendEmpty(nil, wire.OpUnsub, sub))
	q.Recv(wire.OpOK)
	q.Send(wire.Credit{Bytes: 100}.AppendTo(nil, sub)) // for a subscription that has ended: ignored
	q.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 901))
	q.Recv(wire.OpPong)
	sub = q.Subscribe(wire.Subscribe{Filter: "b"})
	q.Send(wire.Credit{Bytes: 1 << 40}.AppendTo(nil, sub))
	q.RecvError(wire.CodeCredit)
	q.RecvEnd()
}

// However many partitions have records to send, no frame begins without credit.
func TestCreditOverColdPartitions(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1; c.SegmentBytes = 1 << 20 })
	p, q := Connect(t, n), Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Partitions: 6})
	big := string(make([]byte, 100<<10))
	total := 0
	for part := range uint32(6) {
		for range 12 {
			p.Fill(st, part, []Message{{Subject: "s", Key: "", Value: big}})
			total++
		}
	}
	const window = 300 << 10
	credit := int64(window)
	sub := q.Subscribe(wire.Subscribe{Filter: "s", Credit: window})
	for got := 0; got < total; {
		f := q.Recv(wire.OpRecords)
		if credit <= 0 {
			t.Fatalf("a frame at credit %d", credit)
		}
		size := int64(len(f.Body) + wire.HeaderBytes)
		credit -= size
		_, records := Records(t, f)
		got += len(records)
		if credit <= 0 { // not before, so that several cursors have to wait for credit
			q.Send(wire.Credit{Bytes: uint64(window - credit)}.AppendTo(nil, sub))
			credit = window
		}
	}
}

// takes has each client count as one that has taken so many bytes, because the node reads more ahead for such a client.
func takes(n *node.Node, bytes int64) {
	onSession(n, func(s *native.Session) { *s.Progress().Written() = bytes })
}

// coldStream creates a stream whose partitions each hold an entry of almost a megabyte. The entries are not in memory.
func coldStream(p *WireClient, name string, partitions uint32) wire.StreamInfo {
	p.T.Helper()
	st := p.Create(wire.CreateStream{Name: name, Partitions: partitions})
	big := strings.Repeat("x", 1000<<10)
	for part := range partitions {
		p.Fill(st, part, []Message{{Subject: name, Key: "", Value: big}})
	}
	return st
}

// Clients have records read for them and then give no credit. However many they are, other clients can go on reading.
func TestWithheldCreditStopsNobody(t *testing.T) {
	t.Parallel()
	const memory = 8 << 20
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory, c.OutboundMemory = 1, memory })
	p := Connect(t, n)
	coldStream(p, "cold", 4)
	healthy := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "fresh", Partitions: 1})
	sub := healthy.Subscribe(wire.Subscribe{Filter: "fresh"})
	for range 32 {
		q := Connect(t, n)
		takes(n, 4*native.ReadAhead)
		q.Subscribe(wire.Subscribe{Filter: "cold", Start: wire.Start{From: wire.FromFirst}, Credit: replica.ChunkBytes + 44<<10})
		q.Recv(wire.OpRecords) // exceeds the credit, so the record that was read meanwhile has to wait
		Eventually(t, "all that is read has arrived", func() bool {
			var coming atomic.Int64
			onSession(n, func(s *native.Session) { coming.Add(s.Held() + int64(s.Backlog())) })
			return coming.Load() == 0
		})
	}
	if held := n.Outbound.Load(); held > 0 {
		t.Errorf("%d bytes are kept for clients that give no credit", held)
	}
	const others = memory * 5 / 4 // bytes that other clients have not taken
	n.Outbound.Add(others)
	defer n.Outbound.Add(-others)
	p.Fill(st, 0, Values("fresh", 1, "%d"))
	healthy.Receive(sub, 1)
	late := Connect(t, n) // a client whose records have to be read from disk
	late.Receive(late.Subscribe(wire.Subscribe{Filter: "fresh", Start: wire.Start{From: wire.FromFirst}}), 1)
}

// The node is full of what other clients have not taken. A client that has nothing unsent is not disconnected, and gets new records.
func TestFullOfOthers(t *testing.T) {
	t.Parallel()
	const memory = 8 << 20
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory, c.OutboundMemory = 1<<20, memory })
	p, q, r := Connect(t, n), Connect(t, n), Connect(t, n)
	coldStream(p, "cold", 4)
	st := p.Create(wire.CreateStream{Name: "fresh", Partitions: 1})
	corr := r.Subscribe(wire.Subscribe{Filter: "fresh"})
	const others = memory*5/4 + 1
	n.Outbound.Add(others)
	cold := q.Subscribe(wire.Subscribe{Filter: "cold", Start: wire.Start{From: wire.FromFirst}, Credit: 16 << 20})
	for i := range 20 {
		p.Fill(st, 0, Values("fresh", 1, "%d"))
		if got := r.Receive(corr, 1); got[0].Offset != uint64(i) {
			t.Fatalf("got %+v, want offset %d", got, i)
		}
	}
	n.Outbound.Add(-others)
	q.Receive(cold, 4)
	if got := n.Closures[env.ClosedUnsent].Load(); got != 0 {
		t.Errorf("%d closed", got)
	}
}

// However few bytes a client asks for, it gets whole batches, and the node reads only a few at a time for it.
func TestManyFetchesOfLittle(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory, c.OutboundMemory = 1, 16<<20 })
	p, q := Connect(t, n), Connect(t, n)
	st := coldStream(p, "cold", 1)
	const fetches = 64
	var out []byte
	for corr := range uint32(fetches) {
		out = (&wire.Fetch{Stream: st.ID, MaxBytes: 1}).AppendTo(out, 1+corr)
	}
	q.Send(out)
	answered := 0
	for range fetches {
		onSession(n, func(s *native.Session) {
			if most := s.Server().Config().Backlog() + wire.MaxBatch; s.Held() > most {
				t.Errorf("%d bytes are being read for one client, limit %d", s.Held(), most)
			}
		})
		f, err := q.Read()
		if err != nil {
			t.Fatal(err)
		}
		if f.Op == wire.OpRecords {
			answered++
		}
	}
	if answered == 0 {
		t.Error("no fetch was answered with records")
	}
}

// A parked cursor goes on, however long the loop has been busy when it comes to the cursor.
func TestParkedOnABusyLoop(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	p.Fill(p.StreamOf("a"), 0, Values("a", 1, "%d"))
	const others = 1 << 40 // bytes that other clients have not taken
	n.Outbound.Add(others)
	corr := q.Subscribe(wire.Subscribe{Filter: "a", Start: wire.Start{From: wire.FromFirst}})
	Eventually(t, "it is parked", func() bool {
		var parked atomic.Bool
		n.Server.EachLoopWait(func(l *native.Loop) {
			for s := range l.Sessions() {
				if len(s.Parked()) > 0 {
					parked.Store(true)
				}
			}
		})
		return parked.Load()
	})
	n.Server.EachLoopWait(func(l *native.Loop) {
		for s := range l.Sessions() {
			if len(s.Parked()) == 0 {
				continue
			}
			n.Outbound.Add(-others)
			*l.Began() = time.Now().Add(-time.Second)
			l.Unpark()
			if len(s.Parked()) > 0 {
				t.Error("the cursor is still parked")
			}
		}
	})
	if n.Outbound.Load() >= others {
		t.Fatal("no cursor was parked: this tests nothing")
	}
	q.Receive(corr, 1)
}

// One subscription waits for credit. Everything else on the connection goes on.
func TestStarvedBesideFetch(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	p, q := Connect(t, n), Connect(t, n)
	coldStream(p, "cold", 4)
	st := p.Create(wire.CreateStream{Name: "other", Partitions: 1})
	p.Fill(st, 0, Values("other", 1, "%d"))
	takes(n, 4*native.ReadAhead)
	sub := q.Subscribe(wire.Subscribe{Filter: "cold", Start: wire.Start{From: wire.FromFirst}, Credit: replica.ChunkBytes + 44<<10})
	q.Recv(wire.OpRecords)
	takes(n, 0)
	q.Send((&wire.Fetch{Stream: st.ID, MaxBytes: 1 << 10}).AppendTo(nil, q.Next()))
	if f := q.Recv(wire.OpRecords); f.Corr != q.Corr {
		t.Fatalf("RECORDS on %d, want %d", f.Corr, q.Corr)
	}
	for range 3 { // the rest of the first subscription comes when there is credit
		q.Send(wire.Credit{Bytes: 1 << 20}.AppendTo(nil, sub))
		if f := q.Recv(wire.OpRecords); f.Corr != sub {
			t.Fatalf("RECORDS on %d, want %d", f.Corr, sub)
		}
	}
}

// Parked cursors that end are forgotten, although their client reads nothing. When it reads, the others go on.
func TestParkedCursorsEnd(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	p := Connect(t, n)
	coldStream(p, "cold", 8)
	const last = 1000
	onSession(n, func(s *native.Session) {
		unread := len(s.Output())
		s.Write(make([]byte, native.ReadAhead+1))
		kept := len(*s.Out())
		all := wire.Subscribe{Filter: "cold", Start: wire.Start{From: wire.FromFirst}, Credit: 16 << 20}
		for corr := range uint32(last) {
			*s.Loop().Began() = time.Now().Add(time.Hour) // no turn ends here, however slow the machine is: a cursor that gives way is not parked
			if err := s.Subscribe(1+corr, &all); err != nil {
				t.Error(err)
			}
			if 1+corr < last {
				s.Finish(1 + corr)
			}
		}
		if got := len(s.Parked()); got < 8 || got > 256 {
			t.Errorf("%d cursors are parked, 8 of them have not ended", got)
		}
		*s.Out() = append((*s.Out())[:unread], (*s.Out())[kept:]...)
	})
	for range last {
		p.Recv(wire.OpOK)
	}
	p.Receive(last, 8)
}

// Cursors that end while they wait for credit are forgotten, as a subscription can outlive many streams.
func TestStarvedOfDeletedStreams(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	sub := q.Next()
	q.Send((&wire.Subscribe{Filter: ">", Credit: 1}).AppendTo(nil, sub))
	q.Recv(wire.OpOK)
	for i := range 5 {
		name := fmt.Sprintf("s%d", i)
		p.Fill(p.Create(wire.CreateStream{Name: name, Subjects: []string{name + ".>"}, Partitions: 1, Replicas: 1}), 0, Values(name+".a", 1, "%d"))
		if i == 0 {
			q.Recv(wire.OpRecords) // it uses up the credit
		}
		Eventually(t, "it waits for credit", func() (waits bool) {
			onSession(n, func(s *native.Session) {
				if sub, ok := s.Conversations()[sub].(*native.Subscription); ok {
					waits = len(sub.Waiting()) == 1
				}
			})
			return waits
		})
		p.Send((&wire.DeleteStream{Name: name}).AppendTo(nil, p.Next()))
		p.Recv(wire.OpOK)
		q.Recv(wire.OpError)
	}
	onSession(n, func(s *native.Session) {
		if sub, ok := s.Conversations()[sub].(*native.Subscription); ok && len(sub.Waiting()) != 0 {
			t.Errorf("%d cursors of deleted streams wait for credit", len(sub.Waiting()))
		}
	})
	p.Fill(p.Create(wire.CreateStream{Name: "last", Partitions: 1, Replicas: 1}), 0, Values("last", 1, "%d"))
	q.Send(wire.Credit{Bytes: 1 << 20}.AppendTo(nil, sub))
	q.Recv(wire.OpRecords)
}
