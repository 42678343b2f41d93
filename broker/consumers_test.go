package broker

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// consumerPeer is a client that knows consumers. Answers and records overtake each other, so it keeps the frames that a test does not want yet.
type consumerPeer struct {
	*peer
	kept []wire.Frame
}

// want returns the next frame with this op. An ERROR that is not wanted ends the test.
func (p *consumerPeer) want(op wire.Op) wire.Frame {
	p.t.Helper()
	if i := slices.IndexFunc(p.kept, func(f wire.Frame) bool { return f.Op == op }); i >= 0 {
		f := p.kept[i]
		p.kept = slices.Delete(p.kept, i, i+1)
		return f
	}
	for {
		f, err := p.read()
		if err != nil {
			p.t.Fatalf("waiting for %s: %v", op, err)
		}
		if f.Op == op {
			return f
		}
		if f.Op == wire.OpError {
			var e wire.Error
			_ = e.Decode(f.Body)
			p.t.Fatalf("waiting for %s: %v", op, &e)
		}
		p.kept = append(p.kept, f)
	}
}

// refused expects an ERROR with this code.
func (p *consumerPeer) refused(code wire.Code) (e wire.Error) {
	p.t.Helper()
	if err := e.Decode(p.want(wire.OpError).Body); err != nil || e.Code != code || e.Message == "" {
		p.t.Fatalf("got %+v, %v; want %s", e, err, code)
	}
	return e
}

// connectConsumer connects a client that knows consumers.
func connectConsumer(t testing.TB, n *Node) *consumerPeer {
	t.Helper()
	p := dial(t, n)
	h := hello()
	h.Features = wire.FeatureConsumers
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	p.recv(wire.OpWelcome)
	return &consumerPeer{peer: p}
}

func positions(filters ...string) wire.ConsumerConfig {
	return wire.ConsumerConfig{Kind: wire.KindPositions, Filters: filters}
}

func queueOf(filters ...string) wire.ConsumerConfig {
	return wire.ConsumerConfig{Kind: wire.KindQueue, Filters: filters}
}

// consume joins a consumer in one partition and returns the Corr.
func (p *consumerPeer) consume(st wire.StreamInfo, partition uint32, consumer, member string, config wire.ConsumerConfig) uint32 {
	p.t.Helper()
	corr := p.next()
	q := wire.Consume{Stream: st.ID, Partition: partition, Consumer: consumer, Member: member, Config: config, Credit: 1 << 20}
	if config.Kind == wire.KindQueue {
		q.MaxInFlight = 10
	}
	p.send(q.AppendTo(nil, corr))
	if f := p.want(wire.OpOK); f.Corr != corr {
		p.t.Fatalf("OK on %d, want %d", f.Corr, corr)
	}
	return corr
}

// owns expects an OWNERSHIP.
func (p *consumerPeer) owns(corr uint32, change wire.OwnershipChange, offset uint64) {
	p.t.Helper()
	var o wire.Ownership
	f := p.want(wire.OpOwner)
	if err := o.Decode(f.Body); err != nil || f.Corr != corr || o != (wire.Ownership{Change: change, Offset: offset}) {
		p.t.Fatalf("OWNERSHIP %+v on %d (%v), want change %d at %d on %d", o, f.Corr, err, change, offset, corr)
	}
}

// answer sends CONSUMED for records [from, to).
func (p *consumerPeer) answer(corr uint32, st wire.StreamInfo, partition uint32, from, to uint64, outcome wire.Outcome) {
	p.t.Helper()
	p.send((&wire.Consumed{Stream: st.ID, Partition: partition, Offset: from, Count: to - from, Outcome: outcome}).AppendTo(nil, corr))
}

func (p *consumerPeer) settled(count uint64) {
	p.t.Helper()
	for s := (wire.Settled{}); s.Count < count; {
		if err := s.Decode(p.want(wire.OpSettled).Body); err != nil || s.Count > count {
			p.t.Fatalf("SETTLED %d, %v; want %d", s.Count, err, count)
		}
	}
}

// A consumer goes on where it stopped, also after the node was stopped.
func TestConsumerGoesOnWhereItStopped(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	p := connectConsumer(t, n)
	st := p.streamOf("orders")
	p.fill(st, 0, values("orders", 10, "%d"))
	corr := p.consume(st, 0, "billing", "a", positions("orders"))
	p.owns(corr, wire.OwnershipGranted, 0)
	if got := p.reads(corr, 10); got[9].value != "9" {
		t.Fatalf("got %v", got)
	}
	p.answer(corr, st, 0, 0, 4, wire.OutcomeDone)
	p.settled(1)
	for i, to := range []uint64{3, 11} { // backwards, and beyond the end
		p.answer(corr, st, 0, 0, to, wire.OutcomeDone)
		if e := p.refused(wire.CodeNotHeld); e.Bits != 0 || e.Value != uint64(i)+2 {
			t.Errorf("a commit of %d: %+v", to, e)
		}
		p.settled(uint64(i) + 2)
	}
	p.conn.Close()

	p = connectConsumer(t, n)
	corr = p.consume(st, 0, "billing", "b", positions("orders"))
	p.owns(corr, wire.OwnershipGranted, 4)
	if got := p.reads(corr, 6); got[0].value != "4" {
		t.Fatalf("got %v", got)
	}
	p.answer(corr, st, 0, 4, 7, wire.OutcomeDone)
	p.settled(1)
	stopNode(t, n)

	p = connectConsumer(t, startNode(t, dir))
	corr = p.consume(st, 0, "billing", "b", positions("orders"))
	p.owns(corr, wire.OwnershipGranted, 7)
	p.send((&wire.Consume{Stream: st.ID, Consumer: "billing", Member: "c", Config: queueOf("orders"), MaxInFlight: 1}).AppendTo(nil, p.next()))
	p.refused(wire.CodeConsumerExists)
}

// Programs cannot share a consumer with different filters: the position of one would pass over records that only the other wants. When nobody
// uses the consumer, its filter can change.
func TestConsumerChangesItsFilter(t *testing.T) {
	n := startNode(t, t.TempDir())
	a, b := connectConsumer(t, n), connectConsumer(t, n)
	st := a.streamOf("orders")
	a.fill(st, 0, []message{{"orders.new", "", "0"}, {"orders.old", "", "1"}, {"orders.new", "", "2"}})
	corr := a.consume(st, 0, "billing", "a", positions("orders.new"))
	a.owns(corr, wire.OwnershipGranted, 0)
	a.reads(corr, 2)
	a.answer(corr, st, 0, 0, 1, wire.OutcomeDone)
	a.settled(1)
	b.send((&wire.Consume{Stream: st.ID, Consumer: "billing", Member: "b", Config: positions("orders.>")}).AppendTo(nil, b.next()))
	if e := b.refused(wire.CodeConsumerExists); !strings.Contains(e.Message, "orders.new") || !strings.Contains(e.Message, "program a") {
		t.Errorf("%+v", e)
	}
	a.conn.Close()
	eventually(t, "nobody uses the consumer", func() bool {
		state := consumersOf(n.partitions.all()[partKey{st.ID, 0}]).states("billing")
		return len(state[0].Members) == 0
	})
	corr = b.consume(st, 0, "billing", "b", positions("orders.>"))
	b.owns(corr, wire.OwnershipGranted, 1)
	if got := b.reads(corr, 2); got[0].value != "1" {
		t.Errorf("with the new filter: %v", got)
	}
}

// Two members share two partitions. To get its share, the second one waits until the first has returned it.
func TestMembersSharePartitions(t *testing.T) {
	n := startNode(t, t.TempDir())
	a, b := connectConsumer(t, n), connectConsumer(t, n)
	st := a.create(wire.CreateStream{Name: "orders", Partitions: 2, Subjects: []string{"orders.>"}})
	for i := range st.Partitions {
		a.fill(st, uint32(i), values("orders.new", 5, "%d"))
	}
	first := make(map[uint32]uint32) // partition by Corr
	for i := range st.Partitions {
		corr := a.consume(st, uint32(i), "billing", "a", positions("orders.>"))
		first[corr] = uint32(i)
		a.owns(corr, wire.OwnershipGranted, 0)
		a.reads(corr, 5)
	}
	second := make(map[uint32]uint32)
	for i := range st.Partitions {
		second[b.consume(st, uint32(i), "billing", "b", positions("orders.>"))] = uint32(i)
	}
	// One of the partitions moves.
	f := a.want(wire.OpOwner)
	moved, known := first[f.Corr]
	if !known {
		t.Fatalf("OWNERSHIP on %d", f.Corr)
	}
	a.answer(f.Corr, st, moved, 0, 3, wire.OutcomeDone)
	a.send(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, f.Corr))
	a.settled(1)
	var o wire.Ownership
	g := b.want(wire.OpOwner)
	if err := o.Decode(g.Body); err != nil || second[g.Corr] != moved || o.Change != wire.OwnershipGranted || o.Offset != 3 {
		t.Fatalf("%+v for partition %d (%v), want 3 in partition %d", o, second[g.Corr], err, moved)
	}
	if got := b.reads(g.Corr, 2); got[0].offset != 3 {
		t.Fatalf("got %v", got)
	}
	// The first one is gone. The second gets the rest.
	a.conn.Close()
	g = b.want(wire.OpOwner)
	if err := o.Decode(g.Body); err != nil || second[g.Corr] == moved || o.Change != wire.OwnershipGranted || o.Offset != 0 {
		t.Fatalf("%+v for partition %d (%v)", o, second[g.Corr], err)
	}
	// A program with the name of another one takes its place.
	c := connectConsumer(t, n)
	c.consume(st, moved, "billing", "b", positions("orders.>"))
	if e := b.refused(wire.CodeFenced); e.Bits != wire.ErrorEndsCorr {
		t.Fatalf("%+v", e)
	}
}

// reads returns n records of a partition that the member owns.
func (p *consumerPeer) reads(corr uint32, n int) (out []delivered) {
	p.t.Helper()
	for len(out) < n {
		f := p.want(wire.OpRecords)
		h, got := records(p.t, f)
		for _, r := range got {
			if r.offset >= h.First { // a batch travels whole
				out = append(out, r)
			}
		}
		p.send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(nil, corr))
	}
	return out
}

// delivered reads DELIVER frames until n records have come.
func (p *consumerPeer) delivered(corr uint32, n int) (out []delivered, deliveries uint32) {
	p.t.Helper()
	for len(out) < n {
		f := p.want(wire.OpDeliver)
		var h wire.DeliverHeader
		if _, err := h.Decode(f.Body); err != nil || f.Corr != corr {
			p.t.Fatalf("DELIVER on %d, %v", f.Corr, err)
		}
		deliveries = h.Deliveries
		f.Body = f.Body[1:] // the test delivers no record 128 times
		_, got := records(p.t, f)
		out = append(out, got...)
		p.send(wire.Credit{Bytes: uint64(len(f.Body) + 1 + wire.HeaderBytes)}.AppendTo(nil, corr))
	}
	return out, deliveries
}

func offsets(all []delivered) (out []uint64) {
	for _, d := range all {
		out = append(out, d.offset)
	}
	return out
}

func TestQueueSharesRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	a, b := connectConsumer(t, n), connectConsumer(t, n)
	st := a.streamOf("jobs")
	a.streamOf("dead")
	config := queueOf("jobs.>", "jobs")
	config.MaxDeliveries, config.Backoff, config.DeadLetter = 2, []time.Duration{time.Millisecond}, "dead.jobs"
	first, second := a.consume(st, 0, "workers", "a", config), b.consume(st, 0, "workers", "b", config)
	fill := connect(t, n)
	fill.fill(st, 0, []message{{"jobs", "k", "0"}, {"jobs", "", "1"}, {"jobs", "k", "2"}, {"jobs", "", "3"}})
	gotA, _ := a.delivered(first, 1)
	gotB, _ := b.delivered(second, 1)
	all := append(offsets(gotA), offsets(gotB)...)
	slices.Sort(all)
	if fmt.Sprint(all) != "[0 1 3]" { // record 2 has to wait for record 0, which has the same key
		t.Fatalf("got %v and %v", gotA, gotB)
	}
	// b fails. Its records come to a, for the second time.
	b.conn.Close()
	again, deliveries := a.delivered(first, len(gotB))
	if deliveries != 2 || fmt.Sprint(offsets(again)) != fmt.Sprint(offsets(gotB)) {
		t.Fatalf("got %v with %d deliveries, want %v", again, deliveries, gotB)
	}
	a.answer(first, st, 0, 0, 1, wire.OutcomeDone)
	next, _ := a.delivered(first, 1)
	if next[0].offset != 2 {
		t.Fatalf("after record 0: %v", next)
	}
	a.settled(1)
	a.answer(first, st, 0, 0, 1, wire.OutcomeDone) // twice
	a.refused(wire.CodeNotHeld)
	a.settled(2)
	a.send((&wire.Consumed{Stream: st.ID, Offset: 1, Count: 1, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, first))
	a.settled(3)
	letter := connect(t, n)
	corr := letter.subscribe(wire.Subscribe{Filter: "dead.>"})
	if got := letter.receive(corr, 1); got[0].subject != "dead.jobs" || got[0].value != "1" {
		t.Fatalf("the dead letter is %v", got)
	}
	a.answer(first, st, 0, 2, 3, wire.OutcomeRetry)
	if got, deliveries := a.delivered(first, 1); got[0].offset != 2 || deliveries != 2 {
		t.Fatalf("retried: %v, %d", got, deliveries)
	}
	a.answer(first, st, 0, 2, 4, wire.OutcomeDone)
	stopNode(t, n)

	n = startNode(t, dir)
	p := n.partitions.all()[partKey{st.ID, 0}]
	if c := consumersOf(p).state.Consumer("workers"); c == nil || c.Floor != 4 || c.Done() != 0 {
		t.Fatalf("after a restart: %+v", c)
	}
}

func TestConsumeRefuses(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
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
		corr := p.next()
		p.send(q.AppendTo(nil, corr))
		if e := p.refused(tc.want); e.Bits&wire.ErrorEndsCorr == 0 {
			t.Errorf("%s: %+v", name, e)
		}
	}
	p.send((&wire.Consumed{Count: 1, Outcome: wire.OutcomeDone}).AppendTo(nil, p.next()))
	p.refused(wire.CodeState)
}

// The leader changes. The new one knows what was settled, and gives out the rest.
func TestConsumersSurviveTheLeader(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "jobs"})
	leader := leaderOf(t, nodes, st)
	info := wire.StreamInfo{ID: st.ID}
	publish(t, leader, st, values("jobs", 20, "%d")...)
	p := connectConsumer(t, leader)
	corr := p.consume(info, 0, "workers", "a", queueOf("jobs"))
	p.delivered(corr, 10)
	p.answer(corr, info, 0, 0, 3, wire.OutcomeDone)
	p.answer(corr, info, 0, 5, 7, wire.OutcomeDone)
	p.settled(2)
	stopNode(t, leader)
	left := slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader })
	next := leaderOf(t, left, st)
	p = connectConsumer(t, next)
	corr = p.consume(info, 0, "workers", "a", queueOf("jobs"))
	got, _ := p.delivered(corr, 10)
	if fmt.Sprint(offsets(got)) != "[3 4 7 8 9 10 11 12 13 14]" {
		t.Errorf("the new leader gives out %v", offsets(got))
	}
}

// An operator sees how far a consumer is, moves it, and removes it. Its members have to consume again.
func TestConsumersAreMoved(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "jobs"})
	leader := leaderOf(t, nodes, st)
	info := wire.StreamInfo{ID: st.ID}
	publish(t, leader, st, values("jobs", 20, "%d")...)
	p := connectConsumer(t, leader)
	corr := p.consume(info, 0, "workers", "a", queueOf("jobs"))
	p.delivered(corr, 10)
	p.answer(corr, info, 0, 0, 3, wire.OutcomeDone)
	p.answer(corr, info, 0, 5, 7, wire.OutcomeDone)
	p.settled(2)
	p.delivered(corr, 5)
	for _, n := range nodes {
		found, silent := (&adminConsumers{n}).Consumers(t.Context(), "workers")
		if len(silent) > 0 || len(found) != 1 {
			t.Fatalf("node %d: %+v, silent are %v", n.identity.Node, found, silent)
		}
		if c := found[0]; c.Stream.Name != "jobs" || c.Floor != 3 || c.Above != 2 || c.High != 20 || c.InFlight != 10 || c.Oldest == 0 || fmt.Sprint(c.Members) != "[a]" {
			t.Errorf("node %d: %+v", n.identity.Node, c)
		}
	}
	for _, n := range nodes { // also those that do not lead the partition say what is wrong
		a := administer(t, n)
		_, err := adminv1.NewConsumerServiceClient(a.conn).SeekConsumer(a.ctx, &adminv1.SeekConsumerRequest{Consumer: "workers", To: &adminv1.SeekConsumerRequest_Offset{Offset: 21}})
		a.refused(err, codes.OutOfRange, "OFFSET_RANGE")
	}
	admins := &adminConsumers{nodes[1]}
	streams := []uint64{info.ID}
	seek := admin.ConsumerChange{Name: "workers", Streams: streams, Start: wire.Start{From: wire.FromOffset, Value: 18}, Check: true}
	if changed, err := admins.ChangeConsumer(t.Context(), seek); err != nil || len(changed) != 1 || changed[0].To != 18 || changed[0].Floor != 3 {
		t.Fatalf("a check: %+v, %v", changed, err)
	}
	p.send(wire.Credit{MaxInFlight: 12}.AppendTo(nil, corr)) // the member is still there
	p.delivered(corr, 2)
	seek.Check = false
	if _, err := admins.ChangeConsumer(t.Context(), seek); err != nil {
		t.Fatal(err)
	}
	if e := p.refused(wire.CodeFenced); e.Bits != wire.ErrorEndsCorr|wire.ErrorRetriable {
		t.Fatalf("%+v", e)
	}
	corr = p.consume(info, 0, "workers", "a", queueOf("jobs"))
	if got, _ := p.delivered(corr, 2); got[0].offset != 18 {
		t.Fatalf("after the seek: %v", got)
	}
	p.answer(corr, info, 0, 18, 19, wire.OutcomeReturn)
	if got, deliveries := p.delivered(corr, 1); got[0].offset != 18 || deliveries != 1 {
		t.Fatalf("after the return: %v, %d", got, deliveries)
	}
	if _, err := admins.ChangeConsumer(t.Context(), admin.ConsumerChange{Name: "workers", Streams: streams, Remove: true}); err != nil {
		t.Fatal(err)
	}
	p.refused(wire.CodeFenced)
	if found, _ := admins.Consumers(t.Context(), ""); len(found) != 0 {
		t.Errorf("left: %+v", found)
	}
}

// A consumer without members is forgotten when its time is over.
func TestConsumersExpire(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
	config := queueOf("jobs")
	config.Expire = time.Hour
	corr := p.consume(st, 0, "workers", "a", config)
	part := n.partitions.all()[partKey{st.ID, 0}]
	known := func() bool { return len(consumersOf(part).states("workers")) > 0 }
	now := time.Now()
	n.expireConsumers(now.Add(2 * time.Hour))
	p.send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.want(wire.OpOK)
	n.expireConsumers(now)
	n.expireConsumers(now.Add(time.Minute))
	if !known() {
		t.Fatal("the consumer was forgotten too early")
	}
	n.expireConsumers(now.Add(2 * time.Hour))
	eventually(t, "the consumer is forgotten", func() bool { return !known() })
}

// A consumer passes over records that are damaged everywhere.
func TestConsumersMeetDamage(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
	p.fill(st, 0, values("jobs", 10, "%d"))
	q := wire.Consume{Stream: st.ID, Consumer: "workers", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10}
	corr := p.next()
	p.send(q.AppendTo(nil, corr))
	p.want(wire.OpOK)
	a := consumersOf(n.partitions.all()[partKey{st.ID, 0}])
	a.mu.Lock()
	g := a.groups["workers"]
	a.mu.Unlock()
	if !g.unreadable(&storage.CorruptError{Start: 0, End: 4}) {
		t.Fatal("the queue does not go on")
	}
	if e := p.refused(wire.CodeDataLoss); e.Value != 4 || e.Bits != 0 {
		t.Errorf("%+v", e)
	}
	p.send(wire.Credit{Bytes: 1 << 20}.AppendTo(nil, corr))
	if got, _ := p.delivered(corr, 6); got[0].offset != 4 {
		t.Fatalf("got %v", got)
	}

}

// If a consumer needs damaged records and another replica has a good copy, that one leads from then on.
func TestConsumerMovesToGoodCopy(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	replicated := createOn(t, nodes[0], cluster.StreamSpec{Name: "orders"})
	leader := leaderOf(t, nodes, replicated)
	p := connectConsumer(t, leader)
	corr := p.consume(wire.StreamInfo{ID: replicated.ID}, 0, "billing", "a", positions("orders"))
	p.owns(corr, wire.OwnershipGranted, 0)
	for _, l := range leader.loops {
		l.post(func() {
			for s := range l.sessions {
				if m, ok := s.conversations[corr].(*consumption); ok {
					m.failed(m.cursor, &goodCopyElsewhereError{&storage.CorruptError{Start: 0, End: 1}}, true)
				}
			}
		})
	}
	if e := p.refused(wire.CodeNotLeader); !e.Retriable() {
		t.Errorf("%+v", e)
	}
	eventually(t, "another node leads", func() bool { return leaderOf(t, nodes, replicated) != leader })
}

// What 10,000 consumers with a connected member each take in memory.
func BenchmarkIdleConsumers(b *testing.B) {
	const count, window = 10_000, 500
	for b.Loop() {
		n := startNode(b, b.TempDir())
		p := connectConsumer(b, n)
		st := p.streamOf("jobs")
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for i := range count + window {
			if i < count {
				q := wire.Consume{Stream: st.ID, Consumer: fmt.Sprint("workers-", i), Member: "a", Config: queueOf("jobs"), MaxInFlight: 10, Credit: 1000}
				p.send(q.AppendTo(nil, p.next()))
			}
			if i >= window {
				p.want(wire.OpOK)
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/count, "B/consumer")
		b.ReportMetric(float64(runtime.NumGoroutine()), "goroutines")
		stopNode(b, n)
	}
}

// The subject for dead letters belongs to a stream that another node leads.
func TestDeadLettersReachOtherLeaders(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	jobs, dead := createOn(t, nodes[0], cluster.StreamSpec{Name: "jobs"}), createOn(t, nodes[0], cluster.StreamSpec{Name: "dead"})
	leader := leaderOf(t, nodes, jobs)
	other := nodes[(slices.Index(nodes, leader)+1)%3]
	if old := leaderOf(t, nodes, dead); old != other {
		if err := old.transfer(t.Context(), old.group(dead.Partitions[0].Group), other.server); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the other node leads", func() bool { return leaderOf(t, nodes, dead) == other })
	}
	publish(t, leader, jobs, message{"jobs.new", "k", "broken"}, message{"jobs.new", "k", "good"})
	config := queueOf("jobs.>")
	config.DeadLetter = "dead.jobs"
	info := wire.StreamInfo{ID: jobs.ID}
	p := connectConsumer(t, leader)
	corr := p.consume(info, 0, "workers", "a", config)
	p.delivered(corr, 1)
	p.send((&wire.Consumed{Stream: jobs.ID, Count: 1, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, corr))
	if got, _ := p.delivered(corr, 1); got[0].value != "good" { // it had to wait until the letter was stored
		t.Errorf("after the dead letter: %v", got)
	}
	if got := fetchAll(t, other, dead); fmt.Sprint(got) != "[broken]" {
		t.Errorf("the dead letters are %q", got)
	}
}

// The dead letters of a program that leaves at once are published, although nobody uses the queue.
func TestDeadLettersOfTheLastProgram(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
	p.streamOf("dead")
	p.fill(st, 0, values("jobs", 20, "%d"))
	config := queueOf("jobs")
	config.DeadLetter = "dead.jobs"
	corr := p.next()
	p.send((&wire.Consume{Stream: st.ID, Consumer: "workers", Member: "a", Config: config, Credit: 1 << 20, MaxInFlight: 20}).AppendTo(nil, corr))
	p.want(wire.OpOK)
	p.delivered(corr, 20)
	reject := (&wire.Consumed{Stream: st.ID, Count: 20, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, corr)
	p.send(wire.AppendEmpty(reject, wire.OpUnsub, corr))
	reader := connect(t, n)
	if got := reader.receive(reader.subscribe(wire.Subscribe{Filter: "dead.>"}), 20); got[19].value != "19" {
		t.Errorf("the last dead letter is %v", got[19])
	}
	a := consumersOf(n.partitions.all()[partKey{st.ID, 0}])
	eventually(t, "the queue is closed", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(a.groups) == 0
	})
}

// While the loop of a member is busy, its queue makes few frames for it, however much credit it has.
func TestQueueWaitsForTheLoop(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
	const count, size = 60, 100 << 10
	for range count {
		p.fill(st, 0, []message{{"jobs", "", string(make([]byte, size))}})
	}
	corr := p.next()
	p.send((&wire.Consume{Stream: st.ID, Consumer: "lazy", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10_000}).AppendTo(nil, corr))
	p.want(wire.OpOK)
	a := consumersOf(n.partitions.all()[partKey{st.ID, 0}])
	a.mu.Lock()
	g := a.groups["lazy"]
	m := g.members[0]
	a.mu.Unlock()
	busy, goOn := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(goOn) })
	defer release()
	go n.eachLoopWait(func(*loop) { // only the loop of the one client runs
		close(busy)
		<-goOn
	})
	<-busy
	m.addCredit(wire.Credit{Bytes: 60 << 20})
	eventually(t, "the queue gives out no more", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return !g.pumping
	})
	if held := a.states("lazy")[0].InFlight; held == 0 || held*size > mostPosted+2*chunkBytes {
		t.Errorf("%d records of %d bytes wait for the loop", held, size)
	}
	release()
	if got, _ := p.delivered(corr, count); len(got) != count {
		t.Errorf("%d records", len(got))
	}
}

// A member that does not answer loses its records, and one that does not read costs the node little memory.
func TestSlowMembers(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("jobs")
	config := queueOf("jobs")
	config.AckWait = 400 * time.Millisecond // the node must learn in this time that the work has begun: otherwise a delivery does not count
	p.fill(st, 0, values("jobs", 1, "%d"))
	corr := p.consume(st, 0, "forgetful", "a", config)
	for want := uint32(1); want < 4; want++ {
		if got, deliveries := p.delivered(corr, 1); got[0].offset != 0 || deliveries != want {
			t.Fatalf("got %v with %d deliveries, want %d", got, deliveries, want)
		}
		p.answer(corr, st, 0, 0, 1, wire.OutcomeBegun)
	}
	p.conn.Close()

	fill := connect(t, n)
	const count = 600
	big := string(make([]byte, 100<<10))
	for range count / 6 {
		fill.fill(st, 0, []message{{"jobs", "", big}, {"jobs", "", big}, {"jobs", "", big}, {"jobs", "", big}, {"jobs", "", big}, {"jobs", "", big}})
	}
	q := wire.Consume{Stream: st.ID, Consumer: "lazy", Member: "a", Config: queueOf("jobs"), MaxInFlight: 10_000, Credit: 60 << 20}
	slow := connectConsumer(t, n)
	corr = slow.next()
	slow.send(q.AppendTo(nil, corr))
	slow.want(wire.OpOK)
	part := n.partitions.all()[partKey{st.ID, 0}]
	eventually(t, "the node waits for the member", func() bool {
		a := consumersOf(part)
		a.mu.Lock()
		defer a.mu.Unlock()
		g := a.groups["lazy"]
		return g != nil && len(g.members) == 1 && g.members[0].parked
	})
	if held := consumersOf(part).states("lazy")[0].InFlight; held >= count {
		t.Errorf("%d records wait for a member that does not read", held)
	}
	if got, _ := slow.delivered(corr, count+1); len(got) != count+1 {
		t.Errorf("%d records", len(got))
	}
}
