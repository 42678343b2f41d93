package broker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// connectLatest connects a client that knows streams with KeepLatest.
func connectLatest(t testing.TB, n *Node) *peer {
	t.Helper()
	p, h := dial(t, n), hello()
	h.Features = wire.FeatureLatest
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	p.recv(wire.OpWelcome)
	return p
}

// latest asks a node for the newest records of a key.
func (p *peer) latest(stream uint64, key string, count uint32) []string {
	p.t.Helper()
	q := wire.Fetch{Stream: stream, Read: wire.ReadLinearizable, Latest: count, Key: key}
	p.send(q.AppendTo(nil, p.next()))
	_, got := records(p.t, p.recv(wire.OpRecords))
	var all []string
	for _, r := range got {
		all = append(all, r.value)
	}
	return all
}

// put publishes the numbers [from, to), each with one of keys keys, and waits until they are acknowledged.
func (p *peer) put(st wire.StreamInfo, from, to, keys int) {
	p.t.Helper()
	corr, _ := p.open(st, wire.Open{})
	long := strings.Repeat("v", 300)
	for i := from; i < to; i++ {
		p.send(wire.AppendPublish(nil, corr, batch(p.t, uint64(i-from), message{"users", fmt.Sprintf("key-%d", i%keys), fmt.Sprintf("%d %s", i, long)})))
		if (i-from)%100 != 99 && i != to-1 {
			continue
		}
		for acked := uint64(0); acked <= uint64(i-from); {
			var a wire.Ack
			if err := a.Decode(p.recv(wire.OpAck).Body); err != nil {
				p.t.Fatal(err)
			}
			acked = a.Sequence + a.Count
		}
	}
	p.send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.recv(wire.OpOK)
}

func TestKeepLatest(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir(), func(c *Config) { c.SegmentBytes = 64 << 10 })
	p := connectLatest(t, n)
	st := p.create(wire.CreateStream{Name: "users", KeepLatest: 2})
	p.put(st, 0, 2000, 7)
	part := n.partitions.all()[partKey{st.ID, 0}]
	eventually(t, "old records go", func() bool {
		n.passOver(part)
		return part.raft.Log().Bounds().Bytes < 300<<10
	})
	for _, count := range []int{1, 2, 9} {
		got := p.latest(st.ID, "key-3", uint32(count))
		if len(got) != min(count, 2) || !strings.HasPrefix(got[len(got)-1], "1998 ") || count > 1 && !strings.HasPrefix(got[0], "1991 ") {
			t.Errorf("the newest %d records are %.8q", count, got)
		}
	}
	if got := p.latest(st.ID, "key-7", 1); len(got) != 0 {
		t.Errorf("a key that was never used has %q", got)
	}
	// A subscription gets what is left, and ends up where everything was read.
	corr := p.subscribe(wire.Subscribe{Filter: "users", Credit: 1 << 20})
	seen, number := map[uint64]int{}, 0
	for last := uint64(0); last < 1999; {
		for _, r := range p.receive(corr, 1) {
			last = r.offset
			seen[last%7] = int(last)
			number++
			if !strings.HasPrefix(r.value, fmt.Sprintf("%d ", last)) {
				t.Fatalf("offset %d has %.8q", last, r.value)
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
	n := startNode(t, t.TempDir())
	p := connectLatest(t, n)
	st := p.streamOf("all")
	p.send((&wire.Fetch{Stream: st.ID, Latest: 1, Key: "k"}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeUnsupported)
	old := connect(t, n) // has not said that it knows them
	old.send((&wire.CreateStream{Name: "users", KeepLatest: 1}).AppendTo(nil, old.next()))
	old.recvError(wire.CodeUnsupported)
}

// The node that leads is stopped. Another one has the newest records of all keys.
func TestKeepLatestInCluster(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.SegmentBytes = 64 << 10 })
	p := connectLatest(t, nodes[0])
	st := p.create(wire.CreateStream{Name: "users", Replicas: 3, KeepLatest: 1})
	at := func(n *Node) *partition { return n.partitions.all()[partKey{st.ID, 0}] }
	leader := func(not *Node) (found *Node) {
		t.Helper()
		eventually(t, "a leader", func() bool {
			for _, n := range nodes {
				if n != not && at(n) != nil && at(n).raft.IsLeader() {
					found = n
				}
			}
			return found != nil
		})
		return found
	}
	first := leader(nil)
	connectLatest(t, first).put(st, 0, 1000, 5)
	for _, n := range nodes {
		eventually(t, "old records go", func() bool {
			n.passOver(at(n))
			return at(n).raft.HighWatermark() == 1000 && at(n).raft.Log().Bounds().Bytes < 300<<10
		})
	}
	stopNode(t, first)
	next := connectLatest(t, leader(first))
	for i := range 5 {
		if got := next.latest(st.ID, fmt.Sprintf("key-%d", i), 1); len(got) != 1 || !strings.HasPrefix(got[0], fmt.Sprintf("%d ", 995+i)) {
			t.Errorf("key-%d is %.8q", i, got)
		}
	}
}

// BenchmarkKeepLatestGet reads the newest records of keys through one connection, many requests at a time.
func BenchmarkKeepLatestGet(b *testing.B) {
	n := startNode(b, b.TempDir())
	p := connectLatest(b, n)
	st := p.create(wire.CreateStream{Name: "users", KeepLatest: 1})
	const keys = 10_000
	for round := range keys / 5000 {
		var batches [][]message
		for i := range 50 {
			var batch []message
			for j := range 100 {
				batch = append(batch, message{"users", fmt.Sprintf("key-%d", round*5000+i*100+j), strings.Repeat("v", 100)})
			}
			batches = append(batches, batch)
		}
		p.fill(st, 0, batches...)
	}
	p.latest(st.ID, "key-1", 1)
	const pipelined = 64
	count, began := 0, time.Now()
	for b.Loop() {
		var out []byte
		for i := range pipelined {
			out = (&wire.Fetch{Stream: st.ID, Latest: 1, Key: fmt.Sprintf("key-%d", (count+i)*7919%keys)}).AppendTo(out, p.next())
		}
		p.send(out)
		for range pipelined {
			p.recv(wire.OpRecords)
		}
		count += pipelined
	}
	b.ReportMetric(float64(count)/time.Since(began).Seconds(), "gets/s")
}

// The newest records of all keys, in many small answers, while a key changes.
func TestFetchNewest(t *testing.T) {
	n := startNode(t, t.TempDir(), func(c *Config) { c.SegmentBytes = 64 << 10 })
	p := dial(t, n)
	h := hello()
	h.Features = wire.FeatureLatest | wire.FeatureNewest
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	p.recv(wire.OpWelcome)
	st := p.create(wire.CreateStream{Name: "users", KeepLatest: 1})
	p.put(st, 0, 500, 50)
	var batches [][]message
	for i := range 30 {
		batches = append(batches, []message{{fmt.Sprintf("users.%d.%d", i%2, i%10), "", fmt.Sprint(i)}, {"users.other", "", "x"}})
	}
	p.fill(st, 0, batches...)
	list := func(filter string, keysOnly bool, between func(page int)) map[uint64]string {
		t.Helper()
		found := map[uint64]string{}
		ask := wire.Fetch{Stream: st.ID, MaxBytes: 2000, Read: wire.ReadLinearizable, Filter: filter, Newest: true, KeysOnly: keysOnly}
		for page := 0; ; page++ {
			h, got := p.fetch(ask)
			for _, r := range got {
				found[r.offset] = r.value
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
		n.passOver(n.partitions.all()[partKey{st.ID, 0}])
	}
	// key-49 has its newest record near the end of the list. It gets a newer one before the list is there.
	got := list("users", false, func(page int) {
		if page == 0 {
			p.put(st, 549, 550, 50)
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

	p.send((&wire.Fetch{Stream: st.ID, MaxBytes: 1, Start: wire.Start{From: wire.FromOffset, Value: 9999}, Filter: "users", Newest: true}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeOffsetRange)
	p.send((&wire.Fetch{Stream: st.ID, MaxBytes: 1, Start: wire.Start{From: wire.FromNext}, Filter: "users", Newest: true}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeUnsupported)
	p.send((&wire.Fetch{Stream: p.create(wire.CreateStream{Name: "all"}).ID, Filter: "all", Newest: true}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeUnsupported)
}
