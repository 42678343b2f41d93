package consume_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/prefetch"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func queueOf(filters ...string) wire.ConsumerConfig {
	return wire.ConsumerConfig{Kind: wire.KindQueue, Filters: filters}
}

// A consumer goes on where it stopped, also after the node was stopped.
func TestConsumerGoesOnWhereItStopped(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := ConnectConsumer(t, n)
	st := p.StreamOf("orders")
	p.Fill(st, 0, Values("orders", 10, "%d"))
	corr := p.Consume(st, 0, "billing", "a", Positions("orders"))
	p.Owns(corr, wire.OwnershipGranted, 0)
	if got := p.Reads(corr, 10); got[9].Value != "9" {
		t.Fatalf("got %v", got)
	}
	p.Answer(corr, st, 0, 0, 4, wire.OutcomeDone)
	p.Settled(1)
	for i, to := range []uint64{3, 11} { // backwards, and beyond the end
		p.Answer(corr, st, 0, 0, to, wire.OutcomeDone)
		if e := p.Refused(wire.CodeNotHeld); e.Bits != 0 || e.Value != uint64(i)+2 {
			t.Errorf("a commit of %d: %+v", to, e)
		}
		p.Settled(uint64(i) + 2)
	}
	p.Conn.Close()

	p = ConnectConsumer(t, n)
	corr = p.Consume(st, 0, "billing", "b", Positions("orders"))
	p.Owns(corr, wire.OwnershipGranted, 4)
	if got := p.Reads(corr, 6); got[0].Value != "4" {
		t.Fatalf("got %v", got)
	}
	p.Answer(corr, st, 0, 4, 7, wire.OutcomeDone)
	p.Settled(1)
	StopNode(t, n)

	p = ConnectConsumer(t, StartNode(t, dir))
	corr = p.Consume(st, 0, "billing", "b", Positions("orders"))
	p.Owns(corr, wire.OwnershipGranted, 7)
	p.Send((&wire.Consume{Stream: st.ID, Consumer: "billing", Member: "c", Config: queueOf("orders"), MaxInFlight: 1}).AppendTo(nil, p.Next()))
	p.Refused(wire.CodeConsumerExists)
}

// Programs cannot share a consumer with different filters: the position of one would pass over records that only the other wants. When nobody
// uses the consumer, its filter can change.
func TestConsumerChangesItsFilter(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a, b := ConnectConsumer(t, n), ConnectConsumer(t, n)
	st := a.StreamOf("orders")
	a.Fill(st, 0, []Message{{Subject: "orders.new", Key: "", Value: "0"}, {Subject: "orders.old", Key: "", Value: "1"}, {Subject: "orders.new", Key: "", Value: "2"}})
	corr := a.Consume(st, 0, "billing", "a", Positions("orders.new"))
	a.Owns(corr, wire.OwnershipGranted, 0)
	a.Reads(corr, 2)
	a.Answer(corr, st, 0, 0, 1, wire.OutcomeDone)
	a.Settled(1)
	b.Send((&wire.Consume{Stream: st.ID, Consumer: "billing", Member: "b", Config: Positions("orders.>")}).AppendTo(nil, b.Next()))
	if e := b.Refused(wire.CodeConsumerExists); !strings.Contains(e.Message, "orders.new") || !strings.Contains(e.Message, "client a") {
		t.Errorf("%+v", e)
	}
	a.Conn.Close()
	Eventually(t, "nobody uses the consumer", func() bool {
		state := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]).States("billing")
		return len(state[0].Members) == 0
	})
	corr = b.Consume(st, 0, "billing", "b", Positions("orders.>"))
	b.Owns(corr, wire.OwnershipGranted, 1)
	if got := b.Reads(corr, 2); got[0].Value != "1" {
		t.Errorf("with the new filter: %v", got)
	}
}

// Two members share two partitions. To get its share, the second one waits until the first has returned it.
func TestMembersSharePartitions(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a, b := ConnectConsumer(t, n), ConnectConsumer(t, n)
	st := a.Create(wire.CreateStream{Name: "orders", Partitions: 2, Subjects: []string{"orders.>"}})
	for i := range st.Partitions {
		a.Fill(st, uint32(i), Values("orders.new", 5, "%d"))
	}
	first := make(map[uint32]uint32) // partition by Corr
	for i := range st.Partitions {
		corr := a.Consume(st, uint32(i), "billing", "a", Positions("orders.>"))
		first[corr] = uint32(i)
		a.Owns(corr, wire.OwnershipGranted, 0)
		a.Reads(corr, 5)
	}
	second := make(map[uint32]uint32)
	for i := range st.Partitions {
		second[b.Consume(st, uint32(i), "billing", "b", Positions("orders.>"))] = uint32(i)
	}
	// One of the partitions moves.
	f := a.Want(wire.OpOwner)
	moved, known := first[f.Corr]
	if !known {
		t.Fatalf("OWNERSHIP on %d", f.Corr)
	}
	a.Answer(f.Corr, st, moved, 0, 3, wire.OutcomeDone)
	a.Send(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, f.Corr))
	a.Settled(1)
	var o wire.Ownership
	g := b.Want(wire.OpOwner)
	if err := o.Decode(g.Body); err != nil || second[g.Corr] != moved || o.Change != wire.OwnershipGranted || o.Offset != 3 {
		t.Fatalf("%+v for partition %d (%v), want 3 in partition %d", o, second[g.Corr], err, moved)
	}
	if got := b.Reads(g.Corr, 2); got[0].Offset != 3 {
		t.Fatalf("got %v", got)
	}
	// The first one is gone. The second gets the rest.
	a.Conn.Close()
	g = b.Want(wire.OpOwner)
	if err := o.Decode(g.Body); err != nil || second[g.Corr] == moved || o.Change != wire.OwnershipGranted || o.Offset != 0 {
		t.Fatalf("%+v for partition %d (%v)", o, second[g.Corr], err)
	}
	// A program with the name of another one takes its place.
	c := ConnectConsumer(t, n)
	c.Consume(st, moved, "billing", "b", Positions("orders.>"))
	if e := b.Refused(wire.CodeFenced); e.Bits != wire.ErrorEndsCorr {
		t.Fatalf("%+v", e)
	}
}

func offsets(all []Delivered) (out []uint64) {
	for _, d := range all {
		out = append(out, d.Offset)
	}
	return out
}

func TestQueueSharesRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	a, b := ConnectConsumer(t, n), ConnectConsumer(t, n)
	st := a.StreamOf("jobs")
	a.StreamOf("dead")
	config := queueOf("jobs.>", "jobs")
	config.MaxDeliveries, config.Backoff, config.DeadLetter = 2, []time.Duration{time.Millisecond}, "dead.jobs"
	first, second := a.Consume(st, 0, "workers", "a", config), b.Consume(st, 0, "workers", "b", config)
	fill := Connect(t, n)
	fill.Fill(st, 0, []Message{{Subject: "jobs", Key: "k", Value: "0"}, {Subject: "jobs", Key: "", Value: "1"}, {Subject: "jobs", Key: "k", Value: "2"}, {Subject: "jobs", Key: "", Value: "3"}})
	gotA, _ := a.Delivered(first, 1)
	gotB, _ := b.Delivered(second, 1)
	all := append(offsets(gotA), offsets(gotB)...)
	slices.Sort(all)
	if fmt.Sprint(all) != "[0 1 3]" { // record 2 has to wait for record 0, which has the same key
		t.Fatalf("got %v and %v", gotA, gotB)
	}
	// b fails. Its records come to a, for the second time.
	b.Conn.Close()
	again, deliveries := a.Delivered(first, len(gotB))
	if deliveries != 2 || fmt.Sprint(offsets(again)) != fmt.Sprint(offsets(gotB)) {
		t.Fatalf("got %v with %d deliveries, want %v", again, deliveries, gotB)
	}
	a.Answer(first, st, 0, 0, 1, wire.OutcomeDone)
	next, _ := a.Delivered(first, 1)
	if next[0].Offset != 2 {
		t.Fatalf("after record 0: %v", next)
	}
	a.Settled(1)
	a.Answer(first, st, 0, 0, 1, wire.OutcomeDone) // twice
	a.Refused(wire.CodeNotHeld)
	a.Settled(2)
	a.Send((&wire.Consumed{Stream: st.ID, Offset: 1, Count: 1, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, first))
	a.Settled(3)
	letter := Connect(t, n)
	corr := letter.Subscribe(wire.Subscribe{Filter: "dead.>"})
	if got := letter.Receive(corr, 1); got[0].Subject != "dead.jobs" || got[0].Value != "1" {
		t.Fatalf("the dead letter is %v", got)
	}
	a.Answer(first, st, 0, 2, 3, wire.OutcomeRetry)
	if got, deliveries := a.Delivered(first, 1); got[0].Offset != 2 || deliveries != 2 {
		t.Fatalf("retried: %v, %d", got, deliveries)
	}
	a.Answer(first, st, 0, 2, 4, wire.OutcomeDone)
	StopNode(t, n)

	n = StartNode(t, dir)
	p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	if c, ok := consume.Of(p).Stored("workers"); !ok || c.From != 4 || c.To != 4 {
		t.Fatalf("after a restart: %+v", c)
	}
}

func TestConsumeRefuses(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	for name, tc := range map[string]struct {
		change func(*wire.Consume)
		want   wire.Code
	}{
		"a bad name":              {func(q *wire.Consume) { q.Consumer = "a b\n" }, wire.CodeBadName},
		"a bad filter":            {func(q *wire.Consume) { q.Config.Filters = []string{"a..b"} }, wire.CodeBadName},
		"another stream's filter": {func(q *wire.Consume) { q.Config.Filters = []string{"orders"} }, wire.CodeSubjectMismatch},
		"its own dead letters":    {func(q *wire.Consume) { q.Config.DeadLetter = "jobs.dead" }, wire.CodeUnsupported},
		"lost dead letters":       {func(q *wire.Consume) { q.Config.DeadLetter = "nowhere" }, wire.CodeNoDeadLetters},
		"no stream":               {func(q *wire.Consume) { q.Stream = 99 }, wire.CodeUnknownStream},
		"no partition":            {func(q *wire.Consume) { q.Partition = 9 }, wire.CodeUnknownPart},
		"an offset to come":       {func(q *wire.Consume) { q.Start = wire.Start{From: wire.FromOffset, Value: 5} }, wire.CodeOffsetRange},
		"too much credit":         {func(q *wire.Consume) { q.Credit = 1 << 50 }, wire.CodeCredit},
	} {
		q := wire.Consume{Stream: st.ID, Consumer: "workers", Member: "a", Config: queueOf("jobs.>"), MaxInFlight: 1}
		tc.change(&q)
		corr := p.Next()
		p.Send(q.AppendTo(nil, corr))
		if e := p.Refused(tc.want); e.Bits&wire.ErrorEndsCorr == 0 {
			t.Errorf("%s: %+v", name, e)
		}
	}
	p.Send((&wire.Consumed{Count: 1, Outcome: wire.OutcomeDone}).AppendTo(nil, p.Next()))
	p.Refused(wire.CodeState)
}

// The leader changes. The new one knows what was settled, and gives out the rest.
func TestConsumersSurviveTheLeader(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	leader := LeaderOf(t, nodes, st)
	info := wire.StreamInfo{ID: st.ID}
	Publish(t, leader, st, Values("jobs", 20, "%d")...)
	p := ConnectConsumer(t, leader)
	corr := p.Consume(info, 0, "workers", "a", queueOf("jobs"))
	p.Delivered(corr, 10)
	p.Answer(corr, info, 0, 0, 3, wire.OutcomeDone)
	p.Answer(corr, info, 0, 5, 7, wire.OutcomeDone)
	p.Settled(2)
	StopNode(t, leader)
	left := slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
	next := LeaderOf(t, left, st)
	p = ConnectConsumer(t, next)
	corr = p.Consume(info, 0, "workers", "a", queueOf("jobs"))
	got, _ := p.Delivered(corr, 10)
	if fmt.Sprint(offsets(got)) != "[3 4 7 8 9 10 11 12 13 14]" {
		t.Errorf("the new leader gives out %v", offsets(got))
	}
}

// A consumer without members is forgotten when its time is over.
func TestConsumersExpire(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	config := queueOf("jobs")
	config.Expire = time.Hour
	corr := p.Consume(st, 0, "workers", "a", config)
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	known := func() bool { return len(consume.Of(part).States("workers")) > 0 }
	expire := func(now time.Time) {
		n.Consumers.ExpireConsumers(now)
		n.Definer.Sweep(now)
	}
	now := time.Now()
	expire(now)
	expire(now.Add(2 * time.Hour))
	p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.Want(wire.OpOK)
	expire(now)
	expire(now.Add(time.Minute))
	if !known() {
		t.Fatal("the consumer was forgotten too early")
	}
	expire(now.Add(2 * time.Hour))
	Eventually(t, "the consumer is forgotten", func() bool { return !known() })
}

// A consumer passes over records that are damaged everywhere.
func TestConsumersMeetDamage(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	p.Fill(st, 0, Values("jobs", 4, "corrupt job %d"))
	p.Fill(st, 0, Values("jobs", 6, "good job %d"))
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	if err := part.Raft.Log().Roll(); err != nil {
		t.Fatal(err)
	}
	Harm(t, n, part, "corrupt job 0")
	q := wire.Consume{Stream: st.ID, Consumer: "workers", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10}
	corr := p.Next()
	p.Send(q.AppendTo(nil, corr))
	p.Want(wire.OpOK)
	p.Send(wire.Credit{Bytes: 1 << 20}.AppendTo(nil, corr))
	if e := p.Refused(wire.CodeDataLoss); e.Value != 4 || e.Bits != 0 {
		t.Errorf("%+v", e)
	}
	if got, _ := p.Delivered(corr, 6); got[0].Offset != 4 {
		t.Fatalf("got %v", got)
	}
}

// What 10,000 consumers with a connected member each take in memory.
func BenchmarkIdleConsumers(b *testing.B) {
	const count, window = 10_000, 500
	for b.Loop() {
		n := StartNode(b, b.TempDir())
		p := ConnectConsumer(b, n)
		st := p.StreamOf("jobs")
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for i := range count + window {
			if i < count {
				q := wire.Consume{Stream: st.ID, Consumer: fmt.Sprint("workers-", i), Member: "a", Config: queueOf("jobs"), MaxInFlight: 10, Credit: 1000}
				p.Send(q.AppendTo(nil, p.Next()))
			}
			if i >= window {
				p.Want(wire.OpOK)
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/count, "B/consumer")
		b.ReportMetric(float64(runtime.NumGoroutine()), "goroutines")
		StopNode(b, n)
	}
}

// The dead letters of a program that leaves at once are published, although nobody uses the queue.
func TestDeadLettersOfTheLastProgram(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	p.StreamOf("dead")
	p.Fill(st, 0, Values("jobs", 20, "%d"))
	config := queueOf("jobs")
	config.DeadLetter = "dead.jobs"
	corr := p.Next()
	p.Send((&wire.Consume{Stream: st.ID, Consumer: "workers", Member: "a", Config: config, Credit: 1 << 20, MaxInFlight: 20}).AppendTo(nil, corr))
	p.Want(wire.OpOK)
	p.Delivered(corr, 20)
	reject := (&wire.Consumed{Stream: st.ID, Count: 20, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, corr)
	p.Send(wire.AppendEmpty(reject, wire.OpUnsub, corr))
	reader := Connect(t, n)
	if got := reader.Receive(reader.Subscribe(wire.Subscribe{Filter: "dead.>"}), 20); got[19].Value != "19" {
		t.Errorf("the last dead letter is %v", got[19])
	}
	a := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}])
	Eventually(t, "the queue is closed", func() bool { return a.ActiveConsumers() == 0 })
}

// While the loop of a member is busy, its queue makes few frames for it, however much credit it has.
func TestQueueWaitsForTheLoop(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	const count, size = 60, 100 << 10
	for range count {
		p.Fill(st, 0, []Message{{Subject: "jobs", Key: "", Value: string(make([]byte, size))}})
	}
	corr := p.Next()
	p.Send((&wire.Consume{Stream: st.ID, Consumer: "lazy", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10_000}).AppendTo(nil, corr))
	p.Want(wire.OpOK)
	a := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}])
	m := a.View("lazy").Members[0]
	busy, goOn := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(goOn) })
	defer release()
	go n.Server.EachLoopWait(func(*native.Loop) { // only the loop of the one client runs
		close(busy)
		<-goOn
	})
	<-busy
	m.AddCredit(wire.Credit{Bytes: 60 << 20})
	Eventually(t, "the queue gives out no more", func() bool { return !m.Pumping() })
	if held := a.States("lazy")[0].InFlight; held == 0 || held*size > prefetch.MostUnsent+2*replica.ChunkBytes {
		t.Errorf("%d records of %d bytes wait for the loop", held, size)
	}
	release()
	if got, _ := p.Delivered(corr, count); len(got) != count {
		t.Errorf("%d records", len(got))
	}
}

// A member that does not read costs the node little memory.
func TestSlowMembers(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	p.Fill(st, 0, Values("jobs", 1, "%d"))
	fill := Connect(t, n)
	const count = 600
	big := string(make([]byte, 100<<10))
	for range count / 6 {
		fill.Fill(st, 0, []Message{{Subject: "jobs", Key: "", Value: big}, {Subject: "jobs", Key: "", Value: big}, {Subject: "jobs", Key: "", Value: big}, {Subject: "jobs", Key: "", Value: big}, {Subject: "jobs", Key: "", Value: big}, {Subject: "jobs", Key: "", Value: big}})
	}
	q := wire.Consume{Stream: st.ID, Consumer: "lazy", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10_000, Credit: 60 << 20}
	slow := ConnectConsumer(t, n)
	corr := slow.Next()
	slow.Send(q.AppendTo(nil, corr))
	slow.Want(wire.OpOK)
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	Eventually(t, "the node waits for the member", func() bool {
		v := consume.Of(part).View("lazy")
		return v != nil && len(v.Members) == 1 && v.Members[0].Parked()
	})
	if held := consume.Of(part).States("lazy")[0].InFlight; held >= count {
		t.Errorf("%d records wait for a member that does not read", held)
	}
	if got, _ := slow.Delivered(corr, count+1); len(got) != count+1 {
		t.Errorf("%d records", len(got))
	}
}
