package records_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestIdleReadersKeepNoRecords(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 768 << 20 })
	c, value := LogClient(t, n), strings.Repeat("x", 500_000)
	ProduceTo(t, c, "a", value)
	before := liveHeap()
	for i := range 30 {
		for _, r := range []*logv1.ConsumeStreamRequest{{}, {Consumer: fmt.Sprint("group", i)}, {Queue: fmt.Sprint("queue", i), Credit: 2}} {
			r.Filter, r.Start = "a", FromFirst()
			Next(t, ConsumeStream(t, c, r), 1)
		}
	}
	Eventually(t, "nothing is prefetched", func() bool { return n.Memory.Prefetch.Used() == 0 })
	if kept := liveHeap() - before; kept > 12<<20 {
		t.Errorf("90 idle readers keep %d KiB", kept>>10)
	}
}

// Compressed records are small in the log, and large in the node's memory.
func TestStalledReadersGiveWay(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit, c.SlowConsumerTimeout = 64<<20, time.Second })
	writer, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	c := LogClient(t, n)
	ProduceTo(t, c, "a", "")
	if _, err := writer.Publish(t.Context(), client.Message{Subject: "a", Value: make([]byte, 900_000), Compress: true}); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 10)
	for range cap(ended) { // six fit
		s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst(), Credit: 1,
			PositionsInterval: durationpb.New(time.Minute)})
		Next(t, s, 1)
		go func() {
			r, err := s.Recv()
			if err == nil {
				err = fmt.Errorf("positions after a record that it did not get: %v", r)
			}
			ended <- err
		}()
	}
	if got := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()}), 2); len(got[1].Value) != 900_000 {
		t.Errorf("got %d bytes", len(got[1].Value))
	}
	if err := <-ended; !strings.Contains(fmt.Sprint(err), "timeouts.slow-consumer") {
		t.Errorf("a stalled reader ends with %v", err)
	}
}

func TestPausedReaderLearnsOfGaps(t *testing.T) {
	for reason, remove := range map[string]func(*node.Node){
		"OFFSET_RANGE": func(n *node.Node) {
			st := n.Catalog.State().Stream("a")
			DeleteBelow(t, n, st.ID, 1)
			Eventually(t, "the record is gone", func() bool { return ReplicaOn(t, n, st).Raft.Log().Bounds().Start == 1 })
		},
		"UNKNOWN_STREAM": func(n *node.Node) {
			if _, err := Operator(n).DeleteStream(t.Context(), "a", false); err != nil {
				t.Fatal(err)
			}
		},
	} {
		n := StartNode(t, t.TempDir())
		c, budget := LogClient(t, n), &n.Memory.Prefetch
		budget.Add(budget.Limit())
		s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()})
		ProduceTo(t, c, "a", strings.Repeat("x", 100_000))
		Expect(t, n, Figures{"tidewire_subscriptions": 0})
		remove(n)
		budget.Add(-budget.Limit())
		if r, err := s.Recv(); r.GetProblem().GetReason() != reason {
			t.Errorf("got %.100v, %v; want %s", r, err, reason)
		}
	}
}
