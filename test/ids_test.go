package test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestIDs kills the leader while a producer publishes, and then the producer, which has no answer for most of its records. Its successor
// publishes everything again, with the same ids. Each record must be stored once.
func TestIDs(t *testing.T) {
	t.Parallel()
	const rounds, records = 3, 500
	rng := rand.New(rand.NewPCG(harness.Seed(t), 28))
	cluster := harness.NewCluster(t, harness.ClusterConfig{})
	j := harness.NewJournal(rng.Uint64(), "ids", 2)
	j.Replicas, j.Dial = len(cluster.Nodes), harness.Secure(j.Dial)
	j.NewStream(t, cluster.Addresses())
	reader := harness.Connect(t, cluster.Addresses(), client.WithDialer(j.Dial))
	ctx := harness.Context(t)
	sub, err := reader.Subscribe(ctx, j.Stream, client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	stored := make(map[string]client.Record)
	next := func() {
		t.Helper()
		for rec, err := range sub.All(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			if first, twice := stored[string(rec.Value)]; twice {
				t.Fatalf("%s is stored at %d/%d and at %d/%d", rec.Value, first.Partition, first.Offset, rec.Partition, rec.Offset)
			}
			stored[string(rec.Value)] = rec.Clone()
			return
		}
	}
	message := func(i int) client.Message {
		name := fmt.Sprint("message ", i)
		return client.Message{ID: name, Subject: j.Stream, Key: fmt.Append(nil, i%7), Value: []byte(name)}
	}
	for round := range rounds {
		first := harness.Connect(t, cluster.Addresses(), client.WithDialer(j.Dial))
		for i := range records / 2 {
			if err := first.PublishAsync(ctx, message(round*records+i), nil); err != nil {
				t.Fatal(err)
			}
		}
		next() // at least one of them is stored
		leader := cluster.Leader(j, rng.Uint32N(j.Partitions))
		leader.Kill()
		_ = first.Close()

		second := harness.Connect(t, cluster.Addresses(), client.WithDialer(j.Dial))
		var duplicates atomic.Int64
		for i := range records {
			if err := second.PublishAsync(ctx, message(round*records+i), func(ack client.Ack, err error) {
				if err == nil && ack.Duplicate {
					duplicates.Add(1)
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		if err := second.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		if duplicates.Load() == 0 {
			t.Error("no record was stored before")
		}
		for len(stored) < (round+1)*records {
			next()
		}
		ack, err := second.Publish(ctx, message(round*records))
		if rec := stored[string(message(round*records).Value)]; err != nil || !ack.Duplicate || ack.Offset != rec.Offset || ack.Partition != rec.Partition {
			t.Fatalf("%v, %v; the record is at %d/%d", ack, err, rec.Partition, rec.Offset)
		}
		cluster.Start(leader)
	}
}

// TestSameIDs lets several producers publish the same messages at the same time, as two instances of a program do for safety. Each message is
// stored once, and they are in order.
func TestSameIDs(t *testing.T) {
	const messages = 20_000
	s := harness.NewServer(t, harness.Config{})
	ctx := harness.Context(t)
	reader := harness.Connect(t, s.Address())
	if _, err := reader.CreateStream(ctx, client.StreamConfig{Name: "same"}); err != nil {
		t.Fatal(err)
	}
	var stored, duplicates atomic.Int64
	var all sync.WaitGroup
	for _, opts := range [][]client.Option{nil, {client.WithCompression()}, {client.WithMaxBatchRecords(7)}} {
		c := harness.Connect(t, s.Address(), opts...)
		all.Go(func() {
			for i := range messages {
				m := client.Message{ID: fmt.Sprint(i), Subject: fmt.Sprint("same.", i%3), Key: []byte("key"), Value: fmt.Append(nil, i)}
				if err := c.PublishAsync(ctx, m, func(ack client.Ack, err error) {
					switch {
					case err != nil || ack.Offset != uint64(i):
						t.Errorf("message %d: %v, %v", i, ack, err)
					case ack.Duplicate:
						duplicates.Add(1)
					default:
						stored.Add(1)
					}
				}); err != nil {
					t.Error(err)
					return
				}
			}
			if err := c.Flush(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if stored.Load() != messages || duplicates.Load() != 2*messages {
		t.Errorf("%d stored, %d duplicates", stored.Load(), duplicates.Load())
	}
	got, err := reader.Fetch(ctx, "same", 0, client.FromOffset(messages-1))
	if err != nil || len(got.Records) != 1 || got.Next != messages {
		t.Errorf("%+v, %v", got, err)
	}
}
