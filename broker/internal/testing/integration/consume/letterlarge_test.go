//go:build sim || faults

package consume_test

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// waitsForCopyMemory checks that the work that begin starts waits for Memory.LargeCopy of a node, and then lets it continue.
func waitsForCopyMemory(t *testing.T, n *node.Node, begin func()) {
	t.Helper()
	all := n.Memory.LargeCopy.Hold(int(n.Memory.LargeCopy.Limit()))
	defer all.Release()
	begin()
	Eventually(t, "the copy waits for memory", n.Memory.LargeCopy.Crowded)
}

// A large record goes to another node as a dead letter, and back. The limits of the streams do not bind these copies.
func TestLargeRecordIsDeadLetteredAndRedriven(t *testing.T) {
	value := bytes.Repeat([]byte("0123456789"), memory.LargeBytes/10+100)
	for name, c := range map[string]struct {
		header int // bytes
		parts  []string
	}{"whole": {1, []string{""}}, "no room for more headers": {wire.MaxBatch - 100, []string{"1/2 batch", "2/2"}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := StartCluster(t, 2)
			jobs := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs", Replicas: 1, RecordLimit: wire.MaxRecord})
			dead := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead", Replicas: 1})
			source, sink := LeaderOf(t, nodes, jobs), LeaderOf(t, nodes, dead)
			if source == sink {
				t.Fatal("one node leads both streams")
			}
			ctx, cl := goClient(t, nodes...)
			m := client.Message{Subject: "jobs", Key: []byte("k"), Value: value, Headers: []client.Header{{Name: "own", Value: value[:c.header]}}}
			if _, err := cl.Publish(ctx, m); err != nil {
				t.Fatal(err)
			}
			if _, err := Operator(source).UpdateStream(ctx, "jobs", catalog.StreamUpdate{RecordLimit: new(wire.RecordLimit(100))}, false); err != nil {
				t.Fatal(err)
			}
			q, err := cl.Queue(ctx, "workers", "jobs", client.DeadLetter("dead.jobs"))
			if err != nil {
				t.Fatal(err)
			}
			next := func() client.Delivery {
				t.Helper()
				got, err := q.Fetch(ctx, 1, Patience)
				if len(got) != 1 {
					t.Fatal(err)
				}
				return got[0]
			}
			first := next()
			waitsForCopyMemory(t, source, func() { first.Reject("cannot be read") })
			Eventually(t, "the dead letter", func() bool { return stateOf(source, jobs.ID, "workers").Floor == 1 })
			var parts []string
			for offset := range ReplicaOn(t, sink, dead).High() {
				rec, err := ReplicaOn(t, sink, dead).Record(offset, 0)
				if err != nil {
					t.Fatal(err)
				}
				parts = append(parts, "")
				for h := range rec.Headers {
					if string(h.Name) == "Tidewire-Part" {
						parts[offset] = string(h.Value)
					}
				}
			}
			if !slices.Equal(parts, c.parts) {
				t.Errorf("the letter has the parts %q, want %q", parts, c.parts)
			}

			done := make(chan error, 1)
			redrive := func() {
				_, err := sink.Consumers.Redrive(ctx, api.Redrive{Consumer: "workers", Filters: []string{"jobs"}, DeadLetter: "dead.jobs", Count: 10})
				done <- err
			}
			if len(parts) == 1 {
				waitsForCopyMemory(t, sink, func() { go redrive() })
			} else {
				redrive()
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			d := next()
			if h := maps.Collect(d.Headers()); !bytes.Equal(d.Key, m.Key) || !bytes.Equal(d.Value, value) || len(h) != 1 || len(h["own"]) != c.header {
				t.Errorf("the record comes with key %q, %d bytes and %d headers", d.Key, len(d.Value), len(h))
			}
			for _, n := range nodes {
				Eventually(t, "the memory is free", func() bool { return n.Memory.LargeCopy.Used()+n.Memory.LargeIn.Used() == 0 })
			}
		})
	}
}

// One call publishes only a few large letters, so that it ends in time.
func TestRedriveOfLargeLettersTakesSeveralCalls(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	CreateOn(t, n, catalog.StreamSpec{Name: "dead", RecordLimit: wire.MaxRecord})
	ctx, c := goClient(t, n)
	for _, size := range []int{wire.MaxRecord / 2, wire.MaxRecord / 2, 1} {
		if _, err := c.Publish(ctx, client.Message{Subject: "dead.jobs", Value: make([]byte, size),
			Headers: []client.Header{{Name: "Tidewire-Subject", Value: []byte("jobs")}, {Name: "Tidewire-Consumer", Value: []byte("workers")}}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []int{2, 1, 0} {
		did, err := n.Consumers.Redrive(ctx, api.Redrive{Consumer: "workers", Filters: []string{"jobs"}, DeadLetter: "dead.jobs", Count: 10})
		if err != nil || did.Published != want {
			t.Fatalf("%+v, %v; want %d published", did, err, want)
		}
	}
}
