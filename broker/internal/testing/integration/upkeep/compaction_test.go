package upkeep_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestKeepLatest(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SegmentBytes = 64 << 10 })
	p := ConnectLatest(t, n)
	st := p.Create(wire.CreateStream{Name: "users", KeepLatest: 2})
	p.Put(st, 0, 2000, 7)
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	Eventually(t, "old records go", func() bool {
		n.Jobs.CompactOnce(part)
		return part.Raft.Log().Bounds().Bytes < 300<<10
	})
	for _, count := range []int{1, 2, 9} {
		got := p.Latest(st.ID, "key-3", uint32(count))
		if len(got) != min(count, 2) || !strings.HasPrefix(got[len(got)-1], "1998 ") || count > 1 && !strings.HasPrefix(got[0], "1991 ") {
			t.Errorf("the newest %d records are %.8q", count, got)
		}
	}
	if got := p.Latest(st.ID, "key-7", 1); len(got) != 0 {
		t.Errorf("a key that was never used has %q", got)
	}
	// A subscription gets what is left, and ends up where everything was read.
	corr := p.Subscribe(wire.Subscribe{Filter: "users", Credit: 1 << 20})
	seen, number := map[uint64]int{}, 0
	for last := uint64(0); last < 1999; {
		for _, r := range p.Receive(corr, 1) {
			last = r.Offset
			seen[last%7] = int(last)
			number++
			if !strings.HasPrefix(r.Value, fmt.Sprintf("%d ", last)) {
				t.Fatalf("offset %d has %.8q", last, r.Value)
			}
		}
	}
	for i := range uint64(7) {
		if seen[i] < 1993 {
			t.Errorf("the newest record of key-%d is missing", i)
		}
	}
	if number > 1500 {
		t.Errorf("the subscription got %d records", number)
	}
}

func TestKeepLatestRefuses(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectLatest(t, n)
	st := p.StreamOf("all")
	p.Send((&wire.Fetch{Stream: st.ID, Latest: 1, Key: "k"}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeUnsupported)
	old := Connect(t, n) // has not said that it knows them
	old.Send((&wire.CreateStream{Name: "users", KeepLatest: 1}).AppendTo(nil, old.Next()))
	old.RecvError(wire.CodeUnsupported)
}

// The node that leads is stopped. Another one has the newest records of all keys.
func TestKeepLatestInCluster(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.SegmentBytes = 64 << 10 })
	p := ConnectLatest(t, nodes[0])
	st := p.Create(wire.CreateStream{Name: "users", Replicas: 3, KeepLatest: 1})
	at := func(n *node.Node) *replica.Partition {
		return n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	}
	leader := func(not *node.Node) (found *node.Node) {
		t.Helper()
		Eventually(t, "a leader", func() bool {
			for _, n := range nodes {
				if n != not && at(n) != nil && at(n).Raft.IsLeader() {
					found = n
				}
			}
			return found != nil
		})
		return found
	}
	first := leader(nil)
	ConnectLatest(t, first).Put(st, 0, 1000, 5)
	for _, n := range nodes {
		Eventually(t, "old records go", func() bool {
			n.Jobs.CompactOnce(at(n))
			return at(n).Raft.HighWatermark() == 1000 && at(n).Raft.Log().Bounds().Bytes < 300<<10
		})
	}
	StopNode(t, first)
	next := ConnectLatest(t, leader(first))
	for i := range 5 {
		if got := next.Latest(st.ID, fmt.Sprintf("key-%d", i), 1); len(got) != 1 || !strings.HasPrefix(got[0], fmt.Sprintf("%d ", 995+i)) {
			t.Errorf("key-%d is %.8q", i, got)
		}
	}
}

// BenchmarkKeepLatestGet reads the newest records of keys through one connection, many requests at a time.
func BenchmarkKeepLatestGet(b *testing.B) {
	n := StartNode(b, b.TempDir())
	p := ConnectLatest(b, n)
	st := p.Create(wire.CreateStream{Name: "users", KeepLatest: 1})
	const keys = 10_000
	for round := range keys / 5000 {
		var batches [][]Message
		for i := range 50 {
			var batch []Message
			for j := range 100 {
				batch = append(batch, Message{Subject: "users", Key: fmt.Sprintf("key-%d", round*5000+i*100+j), Value: strings.Repeat("v", 100)})
			}
			batches = append(batches, batch)
		}
		p.Fill(st, 0, batches...)
	}
	p.Latest(st.ID, "key-1", 1)
	const pipelined = 64
	count, began := 0, time.Now()
	for b.Loop() {
		var out []byte
		for i := range pipelined {
			out = (&wire.Fetch{Stream: st.ID, Latest: 1, Key: fmt.Sprintf("key-%d", (count+i)*7919%keys)}).AppendTo(out, p.Next())
		}
		p.Send(out)
		for range pipelined {
			p.Recv(wire.OpRecords)
		}
		count += pipelined
	}
	b.ReportMetric(float64(count)/time.Since(began).Seconds(), "gets/s")
}

// The newest records of all keys, in many small answers, while a key changes.
func TestFetchNewest(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SegmentBytes = 64 << 10 })
	p := Dial(t, n)
	h := Hello()
	h.Features = wire.FeatureLatest | wire.FeatureNewest
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	st := p.Create(wire.CreateStream{Name: "users", KeepLatest: 1})
	p.Put(st, 0, 500, 50)
	var batches [][]Message
	for i := range 30 {
		batches = append(batches, []Message{{Subject: fmt.Sprintf("users.%d.%d", i%2, i%10), Key: "", Value: fmt.Sprint(i)}, {Subject: "users.other", Key: "", Value: "x"}})
	}
	p.Fill(st, 0, batches...)
	list := func(filter string, keysOnly bool, between func(page int)) map[uint64]string {
		t.Helper()
		found := map[uint64]string{}
		ask := wire.Fetch{Stream: st.ID, MaxBytes: 2000, Read: wire.ReadLinearizable, Filter: filter, Newest: true, KeysOnly: keysOnly}
		for page := 0; ; page++ {
			h, got := p.Fetch(ask)
			for _, r := range got {
				found[r.Offset] = r.Value
			}
			if h.Next == h.HighWatermark {
				return found
			}
			if h.Next <= ask.Start.Value {
				t.Fatalf("the answer from %d ends at %d", ask.Start.Value, h.Next)
			}
			ask.Start = wire.Start{From: wire.FromOffset, Value: h.Next}
			between(page)
		}
	}
	nothing := func(int) {}
	for range 2 { // before and after old records were removed
		got := list("users.0.*", false, nothing)
		if len(got) != 5 || got[500+2*28] != "28" || got[500+2*20] != "20" {
			t.Errorf("%v", got)
		}
		if got := list("users.none", false, nothing); len(got) != 0 {
			t.Errorf("%v", got)
		}
		got = list("users", true, nothing)
		if len(got) != 50 || got[499] != "" {
			t.Errorf("%d keys, and a value of %d bytes", len(got), len(got[499]))
		}
		n.Jobs.CompactOnce(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}])
	}
	// key-49 has its newest record near the end of the list. It gets a newer one before the list is there.
	got := list("users", false, func(page int) {
		if page == 0 {
			p.Put(st, 549, 550, 50)
		}
	})
	newest := ""
	for offset, value := range got {
		if offset >= 560 {
			newest = value
		}
	}
	if !strings.HasPrefix(newest, "549 ") {
		t.Errorf("%d records, the last is %.8q", len(got), newest)
	}

	p.Send((&wire.Fetch{Stream: st.ID, MaxBytes: 1, Start: wire.Start{From: wire.FromOffset, Value: 9999}, Filter: "users", Newest: true}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeOffsetRange)
	p.Send((&wire.Fetch{Stream: st.ID, MaxBytes: 1, Start: wire.Start{From: wire.FromNext}, Filter: "users", Newest: true}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeUnsupported)
	p.Send((&wire.Fetch{Stream: p.Create(wire.CreateStream{Name: "all"}).ID, Filter: "all", Newest: true}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeUnsupported)
}
