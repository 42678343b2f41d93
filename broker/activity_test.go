package broker

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Every node knows of the publishers and readers at the other nodes.
func TestActivity(t *testing.T) {
	nodes := startCluster(t, 2)
	p := connect(t, nodes[0])
	st := p.create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	at := int(nodes[0].catalog.State().Stream("orders").Partitions[0].Nodes[0] - 1)
	until(t, "both nodes know the stream, and it has a leader", func() bool {
		part, err := nodes[at].find(st.ID, 0)
		return err == nil && part.raft.IsLeader() && nodes[1].catalog.State().Stream("orders") != nil
	})
	p = connect(t, nodes[at])
	a := administer(t, nodes[1-at])
	await := func(what string, ok func(*adminv1.StreamActivity) bool) (got *adminv1.GetActivityResponse) {
		t.Helper()
		until(t, what, func() bool {
			var err error
			if got, err = adminv1.NewClusterServiceClient(a.conn).GetActivity(a.ctx, &adminv1.GetActivityRequest{}); err != nil {
				t.Fatal(err)
			}
			return len(got.Nodes) == 2 && ok(got.Streams[0])
		})
		return got
	}
	await("an unused stream", func(s *adminv1.StreamActivity) bool {
		return s.SincePublished == nil && s.SinceRead == nil && s.Subscriptions == 0 && len(s.Stopped)+len(s.Electing) == 0
	})

	p.fill(st, 0, values("orders.a", 100, "%0100d"))
	got := await("the publish", func(s *adminv1.StreamActivity) bool { return s.SincePublished != nil })
	if s, n := got.Streams[0], got.Nodes[at]; s.Records != 100 || s.Bytes < 10_000 || !slices.Equal(s.Nodes, []uint64{n.Node}) || n.LargestStream != "orders" {
		t.Errorf("after a publish: %v", got)
	}

	corr := p.subscribe(wire.Subscribe{Filter: "orders.>", Start: wire.Start{From: wire.FromNext}})
	await("the subscription", func(s *adminv1.StreamActivity) bool { return s.Subscriptions == 1 && s.SinceRead == nil })
	p.send(wire.AppendEmpty(nil, wire.OpClose, corr))
	await("its end", func(s *adminv1.StreamActivity) bool { return s.Subscriptions == 0 && s.SinceRead != nil })
}

type noObserver struct{ raft.Observer }

func (noObserver) Entry(raft.EntryTimes) {}

func TestTrafficRates(t *testing.T) {
	start := time.Unix(1e9, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	tr := &traffic{samples: []trafficSample{{at: start}}}
	o := publishObserver{noObserver{}, tr}
	o.Entry(raft.EntryTimes{Records: 100, Bytes: 1000, Queued: start, Committed: at(1)})
	o.Entry(raft.EntryTimes{Queued: start, Committed: at(2)}) // without records
	if got, want := tr.measure(at(2), 2000), (replicaTraffic{Entries: .2, Records: 20, Bytes: 200, Waited: .2, Written: 400, SincePublished: time.Second}); got != want {
		t.Errorf("a new partition has %+v, want %+v", got, want)
	}
	tr.sample(at(5), 2000)
	tr.sample(at(10), 2000)
	if got := tr.measure(at(10), 2000); got.Records != 10 {
		t.Errorf("after 10 s: %+v", got)
	}
	tr.sample(at(15), 2000)
	if got, want := tr.measure(at(16), 2000), (replicaTraffic{SincePublished: 15 * time.Second}); got != want {
		t.Errorf("after 16 s: %+v, want %+v", got, want)
	}
}

func TestConsumerProgress(t *testing.T) {
	start := time.Unix(1e9, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	consumers := func(second int) []consumerState {
		one := func(id, floor, high uint64, oldest time.Time) consumerState {
			return consumerState{id: id, ConsumerState: admin.ConsumerState{Floor: floor, High: high, Left: high - floor, Oldest: oldest.UnixMilli()}}
		}
		return []consumerState{
			one(1, uint64(second)*7, 1000, start),       // works
			one(2, uint64(min(second, 20)), 100, start), // hangs from second 20 on
			one(3, 5, 100, at(58)),                      // its filter has left out all records until second 58
			one(4, 100, 100, start),                     // has finished
		}
	}
	tr := new(pace)
	for second := 5; second <= 60; second += 5 {
		tr.sample(at(second), consumers(second))
	}
	now := consumers(61)
	tr.addProgress(now, at(61))
	for i, want := range []admin.ConsumerState{{Speed: 7}, {Idle: 41 * time.Second}, {Idle: 3 * time.Second}, {}} {
		if got := now[i]; got.Speed != want.Speed || got.Idle != want.Idle {
			t.Errorf("consumer %d has speed %v and is idle for %v, want %v and %v", got.id, got.Speed, got.Idle, want.Speed, want.Idle)
		}
	}
}

func TestSyncTimes(t *testing.T) {
	var s syncTimes
	now := time.Unix(1e9, 0)
	step := func(n int, took, want time.Duration) {
		t.Helper()
		for range n {
			s.add(now, took)
		}
		if got := s.median(now); got != want {
			t.Errorf("after %d syncs of %v, the median is %v, want %v", n, took, got, want)
		}
	}
	step(fewestSyncs-1, time.Second, 0)
	step(1000, time.Millisecond, time.Millisecond)
	step(3, time.Second, time.Millisecond)
	step(syncsKept/2, time.Second, time.Second)
	now = now.Add(syncsMaxAge + 1)
	step(0, 0, 0)
}

// Retention limits how far a log grows.
func TestMostBytes(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	for name, x := range map[string]struct {
		keep wire.Retention
		want float64
	}{
		"all":  {wire.Retention{}, math.Inf(1)},
		"age":  {wire.Retention{MaxAge: time.Hour}, 36_000 + 7},
		"both": {wire.Retention{MaxAge: time.Hour, MaxBytes: 5000}, 5000 + 7},
	} {
		part, err := n.find(p.create(wire.CreateStream{Name: name, Retention: x.keep}).ID, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := part.mostBytes(10, 7); got != x.want {
			t.Errorf("%s: %v bytes, want %v", name, got, x.want)
		}
	}
}
