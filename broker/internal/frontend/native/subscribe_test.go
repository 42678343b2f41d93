package native_test

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

func TestFetch(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	p.Fill(st, 0, Values("a", 5, "x%d"), Values("a", 5, "y%d"))

	h, got := p.Fetch(wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20})
	if len(got) != 10 || h.Next != 10 || h.HighWatermark != 10 || got[9].Value != "y4" {
		t.Errorf("%+v %+v", h, got)
	}
	// An offset within a batch: the whole batch comes.
	if _, got = p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 7}, MaxBytes: 1}); len(got) == 0 || got[0].Offset > 7 || got[len(got)-1].Offset < 7 {
		t.Errorf("%+v", got)
	}
	if _, got = p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromLast}, MaxBytes: 1}); got[len(got)-1].Value != "y4" {
		t.Errorf("%+v", got)
	}
	if h, got = p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1}); len(got) != 0 || h.Next != 10 {
		t.Errorf("%+v %+v", h, got)
	}
	if h, got = p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromTime, Value: uint64(time.Now().Add(time.Hour).UnixMilli())}, MaxBytes: 1}); len(got) != 0 || h.Next != 10 {
		t.Errorf("%+v %+v", h, got)
	}
	if _, got = p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromTime, Value: 1}, MaxBytes: 1 << 20}); len(got) != 10 {
		t.Errorf("%+v", got)
	}
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 11}, MaxBytes: 1}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeOffsetRange)
}

func TestFetchWaits(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	st := p.StreamOf("a")
	corr := q.Next()
	q.Send((&wire.Fetch{Stream: st.ID, MaxBytes: 1000, MaxWait: 30 * time.Second}).AppendTo(nil, corr))
	q.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 1000)) // sent after the fetch, and answered before it
	q.Recv(wire.OpPong)
	p.Fill(st, 0, Values("a", 1, "hello"))
	if _, got := Records(t, q.Recv(wire.OpRecords)); len(got) != 1 {
		t.Errorf("%+v", got)
	}
	if h, got := p.Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Millisecond}); len(got) != 0 || h.HighWatermark != 1 {
		t.Errorf("%+v %+v", h, got)
	}
}

func TestSubscribeFollows(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Subjects: []string{"s.>"}, Partitions: 3})
	sub := q.Subscribe(wire.Subscribe{Filter: "s.>"})
	want := map[string]int{}
	for round := range 20 {
		for part := range uint32(3) {
			p.Fill(st, part, Values(fmt.Sprintf("s.p%d", part), 3, fmt.Sprintf("r%d-%%d", round)))
			want[fmt.Sprintf("s.p%d", part)] += 3
		}
	}
	next := map[string]uint64{}
	for _, r := range q.Receive(sub, 180) {
		if r.Offset != next[r.Subject] {
			t.Fatalf("%+v, want offset %d", r, next[r.Subject])
		}
		next[r.Subject]++
		want[r.Subject]--
	}
	for s, left := range want {
		if left != 0 {
			t.Errorf("%s: %d missing", s, left)
		}
	}
}

func TestSubscribeFilters(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Subjects: []string{"s.>"}})
	p.Fill(st, 0,
		Values("s.a", 2, "one%d"),
		Values("s.b", 2, "two%d"),
		[]Message{{Subject: "s.a", Key: "", Value: "m0"}, {Subject: "s.b", Key: "", Value: "m1"}, {Subject: "s.a", Key: "k", Value: "m2"}, {Subject: "s.c.d", Key: "", Value: "m3"}},
		Values("s.b", 1, "three%d"),
		Values("s.a", 1, "four%d"))
	got := q.Receive(q.Subscribe(wire.Subscribe{Filter: "s.a"}), 5)
	want := []Delivered{{Offset: 0, Subject: "s.a", Value: "one0"}, {Offset: 1, Subject: "s.a", Value: "one1"}, {Offset: 4, Subject: "s.a", Value: "m0"}, {Offset: 6, Subject: "s.a", Value: "m2"}, {Offset: 9, Subject: "s.a", Value: "four0"}}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	got = q.Receive(q.Subscribe(wire.Subscribe{Filter: "*.*.*"}), 1)
	if want := (Delivered{Offset: 7, Subject: "s.c.d", Value: "m3"}); got[0] != want {
		t.Errorf("got %+v", got)
	}
}

func TestSubscribeNewStreams(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p, q := Connect(t, n), Connect(t, n)
	sub := q.Subscribe(wire.Subscribe{Filter: ">", Start: wire.Start{From: wire.FromNext}})
	for i := range 5 {
		subject := fmt.Sprintf("stream%d.x", i)
		p.Fill(p.StreamOf(subject), 0, Values(subject, 1, "first%d"))
		if got := q.Receive(sub, 1); got[0].Subject != subject || got[0].Offset != 0 {
			t.Errorf("%+v", got)
		}
	}
}

// An error about damage names the offsets that are lost, so the last one is not the offset after them. Its value is where reading goes on.
func TestDamageIsToldExactly(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	part, err := n.Replicas.Find(p.StreamOf("a").ID, 0)
	if err != nil {
		t.Fatal(err)
	}
	told := n.WireError(part.ReadError(41, &storage.CorruptError{Start: 41, End: 6719}))
	if told.Code != wire.CodeDataLoss || told.Value != 6719 || !strings.Contains(told.Message, "offsets 41 to 6718 ") {
		t.Errorf("%v, value %d", told, told.Value)
	}
}

// A subscription from NEXT gets what is published after its OK, whatever else happens.
func TestFromNextIsTheMomentOfOK(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	p, q := Connect(t, n), Connect(t, n)
	st := p.StreamOf("a")
	for i := range uint64(20) {
		sub := q.Subscribe(wire.Subscribe{Filter: "a", Start: wire.Start{From: wire.FromNext}})
		p.Fill(st, 0, Values("a", 1, "v%d"))
		if got := q.Receive(sub, 1); got[0].Offset != i {
			t.Fatalf("got %+v, want offset %d", got, i)
		}
		q.Send(wire.AppendEmpty(nil, wire.OpUnsub, sub))
		q.Recv(wire.OpOK)
	}
}

// The node stops while a FETCH is still looking for its position. The FETCH then does not wait for records.
func TestFetchOfATimeBesideGoaway(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	p.Fill(st, 0, Values("a", 5, "%d"))
	for _, l := range n.Server.Loops() {
		l.Post(func() {
			for s := range l.Sessions() {
				q := wire.Fetch{Stream: st.ID, MaxBytes: 1, MaxWait: native.MaxFetchWait, Start: wire.Start{From: wire.FromTime, Value: 1 << 50}}
				if err := s.Fetch(100, &q); err != nil {
					t.Error(err)
				}
				s.Goaway()
			}
		})
	}
	p.Recv(wire.OpGoaway)
	if h, got := Records(t, p.Recv(wire.OpRecords)); len(got) != 0 || h.Next != 5 {
		t.Errorf("%+v %+v", h, got)
	}
}

// A cursor that has read everything holds no file, so that retention can free the space.
func TestWaitingReadersHoldNoSegment(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1; c.SegmentBytes = 1 << 20 })
	p, q := Connect(t, n), Connect(t, n)
	st := p.StreamOf("a")
	big := string(make([]byte, 200<<10))
	for range 10 {
		p.Fill(st, 0, []Message{{Subject: "a", Key: "", Value: big}})
	}
	sub := q.Subscribe(wire.Subscribe{Filter: "a"})
	q.Receive(sub, 10)
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	waits := func() bool {
		found := false // only one loop has the subscription
		n.Server.EachLoopWait(func(l *native.Loop) {
			for s := range l.Sessions() {
				if sub, ok := s.Conversations()[sub].(*native.Subscription); ok {
					c := sub.Cursors()[replica.Key{Stream: st.ID, Number: 0}]
					found = c.State() == native.CursorWaiting && !c.Cold() && !c.Reader().Holds()
				}
			}
		})
		return found
	}
	for deadline := time.Now().Add(Patience); !waits(); {
		if time.Now().After(deadline) {
			t.Fatal("the cursor keeps its segment")
		}
		runtime.Gosched()
	}
	if part.Raft.HighWatermark() != 10 {
		t.Error("high watermark", part.Raft.HighWatermark())
	}
}

func TestSubscribeResumesAtPositions(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Partitions: 2})
	p.Fill(st, 0, Values("s", 10, "p0-%d"))
	p.Fill(st, 1, Values("s", 10, "p1-%d"))
	sub := p.Subscribe(wire.Subscribe{Filter: "s", Positions: []wire.Position{{Stream: st.ID, Partition: 0, Offset: 4}, {Stream: st.ID, Partition: 1, Offset: 9}}})
	seen := map[string]bool{}
	for len(seen) < 7 {
		_, got := Records(t, p.Recv(wire.OpRecords))
		for _, r := range got {
			if r.Value >= "p1" && r.Offset >= 9 || r.Value < "p1" && r.Offset >= 4 {
				seen[r.Value] = true
			}
		}
	}
	p.Send(wire.AppendEmpty(nil, wire.OpUnsub, sub))
	p.Recv(wire.OpOK)
	gone := wire.Position{Stream: st.ID + 1, Offset: 4} // for example, of a stream that was deleted
	for _, positions := range [][]wire.Position{nil, {{Stream: st.ID, Offset: 4}, gone}} {
		p.Send((&wire.Subscribe{Filter: "s", Credit: 1, Start: wire.Start{From: wire.FromOffset, Value: 3}, Positions: positions}).AppendTo(nil, p.Next()))
		p.RecvError(wire.CodeUnsupported)
	}
}

// Of the positions that the filter does not meet, the node remembers a bounded number, however many come.
func TestPositionsAreBounded(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("s")
	p.Fill(st, 0, Values("s", 10, "%d"))
	q := wire.Subscribe{Filter: "s", Credit: 1 << 20}
	for i := range uint64(100_000) {
		q.Positions = append(q.Positions, wire.Position{Stream: st.ID + 1 + i, Offset: 4})
	}
	q.Positions = append(q.Positions, wire.Position{Stream: st.ID, Offset: 4}, wire.Position{Stream: st.ID, Offset: 7})
	p.Subscribe(q)
	if h, _ := Records(t, p.Recv(wire.OpRecords)); h.First != 7 || h.Next != 10 {
		t.Errorf("%+v", h)
	}
	onSession(n, func(s *native.Session) {
		if s.Remembered() != native.MaxRemembered {
			t.Errorf("%d positions are remembered", s.Remembered())
		}
	})
}

// Many cursors that wait for the same partition end in any order. The remaining ones are woken.
func TestManyWaitForOne(t *testing.T) {
	const count = 100
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("s")
	var subs []uint32
	for range count {
		subs = append(subs, p.Subscribe(wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1 << 16}))
	}
	for i := range count - 10 { // from both ends
		corr := subs[0]
		if subs = subs[1:]; i%2 == 1 {
			corr, subs = subs[len(subs)-1], append([]uint32{corr}, subs[:len(subs)-1]...)
		}
		p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
		p.Recv(wire.OpOK)
	}
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	waiting := 0
	n.Server.EachLoopWait(func(l *native.Loop) { waiting += len(l.WatchOf(part).Cursors()) })
	if waiting != len(subs) {
		t.Errorf("%d wait, %d subscriptions are left", waiting, len(subs))
	}
	q := Connect(t, n)
	q.Fill(st, 0, Values("s", 1, "%d"))
	told := map[uint32]bool{}
	for len(told) < len(subs) {
		f := p.Recv(wire.OpRecords)
		if told[f.Corr] || !slices.Contains(subs, f.Corr) {
			t.Fatalf("RECORDS on %d, of %v", f.Corr, subs)
		}
		told[f.Corr] = true
	}
}

func TestColdReads(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1; c.SegmentBytes = 1 << 20 })
	p := Connect(t, n)
	st := p.StreamOf("a")
	value := string(make([]byte, 32<<10))
	const batches = 200
	var all [][]Message
	for i := range batches {
		all = append(all, []Message{{Subject: "a", Key: "", Value: fmt.Sprint(i) + value}})
	}
	p.Fill(st, 0, all...)
	q := Connect(t, n)
	for i, r := range q.Receive(q.Subscribe(wire.Subscribe{Filter: "a"}), batches) {
		if r.Offset != uint64(i) || r.Value != fmt.Sprint(i)+value {
			t.Fatalf("record %d came as %d", i, r.Offset)
		}
	}
}

func TestStreams(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev = false })
	p := Connect(t, n)
	refused := func(b []byte, code wire.Code) {
		t.Helper()
		p.Send(b)
		p.RecvError(code)
	}
	refused((&wire.Metadata{Select: wire.SelectSubject, Name: "a", Create: true}).AppendTo(nil, p.Next()), wire.CodeUnknownStream)
	refused((&wire.Metadata{Select: wire.SelectStream, Name: "a"}).AppendTo(nil, p.Next()), wire.CodeUnknownStream)
	refused((&wire.Metadata{Select: wire.SelectSubject, Name: "a..b"}).AppendTo(nil, p.Next()), wire.CodeBadName)
	refused((&wire.CreateStream{Name: "a/b"}).AppendTo(nil, p.Next()), wire.CodeBadName)
	refused((&wire.CreateStream{Name: "a", Partitions: 5000}).AppendTo(nil, p.Next()), wire.CodeLimit)
	refused((&wire.CreateStream{Name: "a", Replicas: 3}).AppendTo(nil, p.Next()), wire.CodeUnsupported)
	st := p.Create(wire.CreateStream{Name: "a", Partitions: 2})
	if !slices.Equal(st.Subjects, []string{"a", "a.>"}) || len(st.Partitions) != 2 {
		t.Errorf("%+v", st)
	}
	refused((&wire.CreateStream{Name: "a", Subjects: []string{"z"}}).AppendTo(nil, p.Next()), wire.CodeStreamExists)
	refused((&wire.CreateStream{Name: "b", Subjects: []string{"a.*.c"}}).AppendTo(nil, p.Next()), wire.CodeSubjectOverlap)
	p.Create(wire.CreateStream{Name: "b", Subjects: []string{"b.*"}})
	p.Send((&wire.Metadata{}).AppendTo(nil, p.Next()))
	if topo := p.Topology(); len(topo.Streams) != 2 || topo.Streams[0].Name != "a" || len(topo.Nodes) != 1 || topo.Nodes[0].Address != n.Addr().String() {
		t.Errorf("%+v", topo)
	}
	p.Send((&wire.Metadata{Select: wire.SelectFilter, Name: "b.>"}).AppendTo(nil, p.Next()))
	if topo := p.Topology(); len(topo.Streams) != 1 || topo.Streams[0].Name != "b" {
		t.Errorf("%+v", topo)
	}
	corr, _ := p.Open(st, wire.Open{})
	p.Send((&wire.DeleteStream{Name: "a"}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	refused((&wire.DeleteStream{Name: "a"}).AppendTo(nil, p.Next()), wire.CodeUnknownStream)
	refused((&wire.Open{Stream: st.ID, MapVersion: 1}).AppendTo(nil, p.Next()), wire.CodeUnknownStream)
	refused(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a", Key: "", Value: "late"})), wire.CodeUnknownStream)
	if again := p.Create(wire.CreateStream{Name: "a"}); again.ID == st.ID {
		t.Error("a stream id was used twice")
	}
}

// Cutting tiny records out of large batches makes the batches larger. No frame may exceed what the client takes.
func TestCutBatchesKeepTheFrameLimit(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Subjects: []string{"s.*"}})
	const each, batches = 65_000, 8
	messages := make([]Message, each)
	for i := range messages {
		messages[i] = Message{Subject: "s.a", Key: "", Value: ""}
	}
	messages[each/2] = Message{Subject: "s.b", Key: "", Value: ""}
	corr, _ := p.Open(st, wire.Open{})
	var out []byte
	for i := range uint64(batches) {
		out = wire.AppendPublish(out, corr, Batch(t, i*each, messages...))
	}
	p.Send(out)
	p.Acks(corr, 0, batches*each)

	q := Dial(t, n)
	h := Hello()
	h.FrameLimit = wire.MinFrameLimit
	q.Send(h.AppendTo([]byte(wire.Magic), 0))
	q.Recv(wire.OpWelcome)
	sub := q.Subscribe(wire.Subscribe{Filter: "s.a", Credit: 32 << 20})
	next, got := uint64(0), 0
	for got < batches*(each-1) {
		f := q.Recv(wire.OpRecords)
		if len(f.Body)+wire.HeaderBytes-4 > wire.MinFrameLimit {
			t.Fatalf("a frame of %d bytes, limit %d", len(f.Body), wire.MinFrameLimit)
		}
		_, records := Records(t, f)
		for _, r := range records {
			if next%each == each/2 {
				next++ // the record that was cut out
			}
			if r.Offset != next || r.Subject != "s.a" {
				t.Fatalf("%+v, want offset %d", r, next)
			}
			next++
		}
		got += len(records)
		q.Send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(nil, sub))
	}
}

// Cut batches are sent without compression, so they can be many times as large as they are stored. Whole batches that come after them must
// also wait for the next frame.
func TestWholeBatchesBehindCutOnesKeepTheFrameLimit(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "s", Subjects: []string{"s.*"}})
	corr, _ := p.Open(st, wire.Open{})
	const each, rounds = 65_000, 4
	mixed := slices.Repeat([]Message{{Subject: "s.a", Key: "", Value: "12345678"}}, each+1)
	mixed[0] = Message{Subject: "s.b", Key: "", Value: ""}
	whole := Message{Subject: "s.a", Key: "", Value: strings.Repeat("y", 200_000)}
	var out []byte
	for i := range uint64(rounds) {
		out = wire.AppendPublish(out, corr, Encode(t, i*(each+2), true, mixed...))
		out = wire.AppendPublish(out, corr, Encode(t, i*(each+2)+each+1, false, whole))
	}
	p.Send(out)
	p.Acks(corr, 0, rounds*(each+2))

	q := Dial(t, n)
	h := Hello()
	h.FrameLimit = wire.MinFrameLimit
	q.Send(h.AppendTo([]byte(wire.Magic), 0))
	q.Recv(wire.OpWelcome)
	q.Subscribe(wire.Subscribe{Filter: "s.a", Start: wire.Start{From: wire.FromFirst}, Credit: 32 << 20})
	next, got := uint64(0), 0
	for got < rounds*(each+1) {
		f := q.Recv(wire.OpRecords)
		if len(f.Body)+wire.HeaderBytes-4 > wire.MinFrameLimit {
			t.Fatalf("a frame of %d bytes, limit %d", len(f.Body), wire.MinFrameLimit)
		}
		_, records := Records(t, f)
		for _, r := range records {
			if next%(each+2) == 0 {
				next++ // the record that was cut out
			}
			if r.Offset != next {
				t.Fatalf("offset %d, want %d", r.Offset, next)
			}
			next++
		}
		got += len(records)
	}
}

// A client that keeps asking and does not read is disconnected before it fills the node's memory.
func TestAnswersNobodyReads(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	flood := make([]byte, 0, 1<<20)
	for len(flood) < 1<<20-20 {
		flood = wire.Ping{}.AppendTo(flood, wire.OpPing, 1)
	}
	sent := 0
	for ; sent < 1<<30; sent += len(flood) {
		if _, err := p.Conn.Write(flood); err != nil {
			break
		}
	}
	if sent >= 1<<30 {
		t.Error("the node took a gigabyte of pings")
	}
	Connect(t, n).StreamOf("still.here")
}

// A subscription reads as many partitions as it may. When its stream changes, its partition does not count as a new one.
func TestFollowWhatIsRead(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxCursors = 1 })
	p := Connect(t, n)
	p.StreamOf("orders")
	p.Subscribe(wire.Subscribe{Filter: "orders"})
	parts := slices.Collect(maps.Values(n.Replicas.Partitions.All()))
	n.Server.EachLoopWait(func(l *native.Loop) { l.Follow(parts) })
	p.Send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	p.Recv(wire.OpPong) // nothing came before it
}
