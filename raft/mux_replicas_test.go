package raft

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/storage"
)

var threeServers = []ServerID{"1.1", "2.1", "3.1"}

// replicas starts a partition with three voters, each on a node of its own with a Mux.
func (n *muxNet) replicas() map[ServerID]*testPartition {
	n.tb.Helper()
	all := map[ServerID]*testPartition{}
	for _, id := range threeServers {
		m := n.add(id)
		for _, to := range threeServers {
			if to != id {
				m.Connect(to)
			}
		}
	}
	eventually(n.tb, "the links of the first voter", func() bool { // without them, its election fails, and any voter may win the next
		return !slices.ContainsFunc(n.muxes["1.1"].Links(), func(l Link) bool { return !l.Up })
	})
	for _, id := range threeServers {
		node := newNode(n.tb)
		node.open()
		p := node.partition(func(c *PartitionConfig) { c.Server, c.Voters, c.Peers = id, threeServers, n.muxes[id].Transport(0) })
		n.tb.Cleanup(p.Close)
		n.serve(id, p.Group())
		all[id] = p
	}
	return all
}

func TestThreeReplicas(t *testing.T) {
	n := newMuxNet(t, false)
	all := n.replicas()
	leader := all["1.1"].lead() // the first voter of a new group leads at once
	next := uint64(0)
	publish := func(count, size int) {
		t.Helper()
		for range count {
			if p := leader.publish(&Pending{Producer: 7, Sequence: next, Count: 1}, batch(7, next, size)); p.Err != nil || uint64(p.Offset) != next {
				t.Fatalf("batch %d: offset %d, %v", next, p.Offset, p.Err)
			}
			next++
		}
	}
	publish(50, 1000)
	for range 5 {
		n.cut("1.1") // closes its connections to both followers
		publish(10, 1000)
	}
	n.muxes["1.1"].Forget("3.1") // a majority is left
	publish(20, 500_000)
	n.muxes["1.1"].Connect("3.1")
	publish(1, 1000)
	read := func(p *testPartition) (payloads [][]byte) {
		t.Helper()
		for i := storage.Index(1); i <= leader.Group().Applied(); i++ {
			e, err := p.node.log.Entry(i)
			must(t, err)
			payloads = append(payloads, e.Payload)
		}
		return payloads
	}
	want := read(leader)
	for _, id := range threeServers[1:] {
		eventually(t, "a follower", func() bool { return all[id].HighWatermark() == storage.Offset(next) })
		if !slices.EqualFunc(read(all[id]), want, bytes.Equal) {
			t.Errorf("the log of %s differs", id)
		}
	}
	if leader.Group().Leader() != "1.1" {
		t.Errorf("%q leads: lost connections caused an election", leader.Group().Leader())
	}
}

// BenchmarkReplicas publishes to three replicas in this process, with one batch in
// flight. An op is a batch, which is acknowledged when two replicas have it on disk.
func BenchmarkReplicas(b *testing.B) {
	for _, size := range []int{128, 1 << 10, 64 << 10} {
		b.Run(fmt.Sprintf("size=%d", size), func(b *testing.B) {
			leader := newMuxNet(b, false).replicas()["1.1"].lead()
			data := batch(7, 0, size)
			took := make([]time.Duration, 0, b.N)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				began := time.Now()
				leader.publish(&Pending{Producer: 7, Sequence: uint64(len(took)), Count: 1}, data)
				took = append(took, time.Since(began))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
		})
	}
}

// corruptingConn changes one byte, once.
type corruptingConn struct {
	net.Conn
	find []byte
	done *atomic.Bool
}

func (f corruptingConn) Write(b []byte) (int, error) {
	if at := bytes.Index(b, f.find); at >= 0 && f.done.CompareAndSwap(false, true) {
		b = bytes.Clone(b)
		b[at+len(f.find)/2] ^= 1
	}
	return f.Conn.Write(b)
}

func TestWhatIsAlteredOnItsWayIsNotStored(t *testing.T) {
	n := newMuxNet(t, false)
	var done atomic.Bool
	b := batch(7, 0, 1000)
	n.wrap = func(c net.Conn) net.Conn { return corruptingConn{c, b, &done} }
	all := n.replicas()
	must(t, all["1.1"].lead().publish(&Pending{Producer: 7, Count: 1}, b).Err)
	for id, p := range all {
		eventually(t, string(id), func() bool { return p.HighWatermark() == 1 })
		if got := p.readAll(1000); len(got) != 1 || got[0].data != string(b) {
			t.Errorf("%s has a different record", id)
		}
	}
	if !done.Load() {
		t.Fatal("nothing was altered")
	}
}
