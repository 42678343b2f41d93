//go:build long

package test

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterSpread uses a cluster in which no node has all partitions, while nodes are killed and restarted. A subscription and Fetch must
// return every record once and in order, also for a stream that is created later.
func TestClusterSpread(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.ClusterConfig{Nodes: 4})
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Timeout)
	defer cancel()
	cl := harness.Connect(t, c.Nodes[0].Address()) // it learns the addresses of the others
	streams := map[string]int{"early": 8, "late": 3}
	create := func(name string) {
		if _, err := cl.CreateStream(ctx, client.StreamConfig{Name: name, Partitions: streams[name], Replicas: 3}); err != nil {
			t.Fatal(err)
		}
	}
	create("early")
	sub, err := cl.Subscribe(ctx, "*.x", client.Window(256<<10))
	if err != nil {
		t.Fatal(err)
	}
	var acked atomic.Int64
	publish := func(stream string, n int) {
		for range n {
			m := client.Message{Subject: stream + ".x", Key: fmt.Append(nil, acked.Load()%100), Value: []byte(stream)}
			err := cl.PublishAsync(ctx, m, func(_ client.Ack, err error) {
				if err != nil {
					t.Errorf("publish to %s: %v", stream, err)
				}
				acked.Add(1)
			})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := cl.Publish(ctx, m); err != nil {
				t.Fatalf("publish to %s: %v", stream, err)
			}
			acked.Add(1)
		}
	}
	type partition struct {
		stream string
		number uint32
	}
	next := map[partition]uint64{}
	read := func() {
		t.Helper()
		if err := cl.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		for total := int64(0); total < acked.Load(); {
			total = 0
			for rec, err := range sub.All(ctx) {
				if err != nil {
					t.Fatalf("%d records published, %v read: %v", acked.Load(), next, err)
				}
				p := partition{rec.Stream, rec.Partition}
				if rec.Offset != next[p] {
					t.Fatalf("%v: offset %d, want %d", p, rec.Offset, next[p])
				}
				next[p]++
				break
			}
			for n := range maps.Values(next) {
				total += int64(n)
			}
		}
	}
	publish("early", 200)
	read()
	for i, s := range c.Nodes {
		began := time.Now()
		if i%2 == 0 {
			s.Kill()
		} else {
			s.Stop()
		}
		publish("early", 200)
		if i == 2 {
			create("late")
			publish("late", 100)
		}
		read()
		t.Logf("node %d ended: all records were published and read within %v", i+1, time.Since(began).Round(time.Millisecond))
		s.Start()
	}
	for name, partitions := range streams {
		for number := range uint32(partitions) {
			at := uint64(0)
			for {
				f, err := cl.Fetch(ctx, name, number, client.FromOffset(at), client.MaxBytes(4<<10))
				if err != nil {
					t.Fatal(err)
				}
				if len(f.Records) == 0 {
					break
				}
				at = f.Next
			}
			if at != next[partition{name, number}] {
				t.Errorf("Fetch of %s/%d ends at offset %d, the subscription at %d", name, number, at, next[partition{name, number}])
			}
		}
	}
}
