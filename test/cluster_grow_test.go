//go:build long

package test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/testing/harness"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// growth is a stream that gets more partitions while programs use it. Each record has the value "KEY NUMBER". One program publishes all records
// of a key, numbered from 0.
type growth struct {
	t      *testing.T
	ctx    context.Context
	others sync.WaitGroup

	mu     sync.Mutex
	acked  map[string]client.Ack // by value
	used   map[uint32]bool       // the partitions
	failed bool
}

// publish publishes until stop is closed.
func (g *growth) publish(c *client.Client, name int, stop <-chan struct{}) {
	const keys, inFlight = 20, 200
	slots := make(chan struct{}, inFlight)
	for n := 0; ; n++ {
		select {
		case slots <- struct{}{}:
		case <-stop:
			if err := c.Flush(g.ctx); err != nil {
				g.t.Error(err)
			}
			return
		}
		key := fmt.Sprintf("%d/%d", name, n%keys)
		value := fmt.Sprint(key, " ", n/keys)
		err := c.PublishAsync(g.ctx, client.Message{Subject: "jobs.new", Key: []byte(key), Value: []byte(value)}, func(ack client.Ack, err error) {
			<-slots
			g.mu.Lock()
			defer g.mu.Unlock()
			if err != nil {
				g.t.Errorf("record %q: %v", value, err)
				g.failed = true
			}
			g.acked[value], g.used[ack.Partition] = ack, true
		})
		if err != nil {
			g.t.Error(err)
			return
		}
	}
}

// until waits for something that the acknowledgements show.
func (g *growth) until(what string, done func() bool) {
	g.t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		g.mu.Lock()
		ended, failed := done(), g.failed
		g.mu.Unlock()
		switch {
		case failed:
			g.t.FailNow()
		case ended:
			return
		case g.ctx.Err() != nil:
			g.t.Fatalf("too late: %s", what)
		}
		<-tick.C
	}
}

// more waits until so many more records are acknowledged.
func (g *growth) more(n int) {
	g.t.Helper()
	goal := -1
	g.until("more records are acknowledged", func() bool {
		if goal < 0 {
			goal = len(g.acked) + n
		}
		return len(g.acked) >= goal
	})
}

// reader notes what a program of some kind has read.
type reader struct {
	name string
	once bool // it must get each record once

	mu    sync.Mutex
	times map[string]int // by value
	got   atomic.Int64   // different values
}

func (r *reader) add(value []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.times[string(value)]++; r.times[string(value)] == 1 {
		r.got.Add(1)
	}
}

// start has read run until the test ends. It must not fail before.
func (g *growth) start(name string, once bool, read func(ctx context.Context, add func([]byte)) error) *reader {
	r := &reader{name: name, once: once, times: make(map[string]int)}
	g.others.Go(func() {
		if err := read(g.ctx, r.add); err != nil && g.ctx.Err() == nil {
			g.t.Errorf("%s: %v", name, err)
		}
	})
	return r
}

// check waits until the reader has got everything.
func (g *growth) check(r *reader) {
	g.t.Helper()
	g.until(r.name+" gets everything", func() bool { return r.got.Load() >= int64(len(g.acked)) })
	r.mu.Lock()
	defer r.mu.Unlock()
	for value, times := range r.times {
		if _, known := g.acked[value]; !known || r.once && times > 1 {
			g.t.Errorf("%s got %q %d times; acknowledged: %t", r.name, value, times, known)
		}
	}
}

// readGRPC reads with ConsumeStream. If the node dies, it continues at another one.
func readGRPC(ctx context.Context, service logv1.LogServiceClient, add func([]byte)) error {
	next := make(map[uint32]*logv1.Position)
	for ctx.Err() == nil {
		stream, err := service.ConsumeStream(ctx)
		if err == nil {
			err = stream.Send(&logv1.ConsumeStreamRequest{Filter: "jobs.>", Positions: slices.Collect(maps.Values(next)), Start: &logv1.Start{From: &logv1.Start_First{First: true}}})
		}
		for err == nil {
			var got *logv1.ConsumeStreamResponse
			if got, err = stream.Recv(); err != nil {
				break
			}
			for _, r := range got.Records {
				add(r.Value)
				next[r.Partition] = &logv1.Position{Stream: r.Stream, StreamId: r.StreamId, Partition: r.Partition, Offset: r.Offset + 1}
			}
		}
	}
	return nil
}

// TestClusterMorePartitions gives a stream 8 partitions instead of one, while programs publish and read in all ways. At the same moment, the leader
// is killed. Nothing is lost, and nothing is stored twice. The records of a key are in order before and after the change.
func TestClusterMorePartitions(t *testing.T) {
	t.Parallel()
	const partitions = 8
	c := harness.NewCluster(t, harness.ClusterConfig{})
	admin := harness.Connect(t, c.Addresses())
	ctx, cancel := context.WithCancel(harness.Context(t))
	if _, err := admin.CreateStream(ctx, client.StreamConfig{Name: "jobs", Subjects: []string{"jobs.>"}}); err != nil {
		t.Fatal(err)
	}
	conn, err := grpcbalance.NewClient("tidewire:///"+c.Addresses(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	g := &growth{t: t, ctx: ctx, acked: make(map[string]client.Ack), used: make(map[uint32]bool)}
	defer g.others.Wait()
	defer cancel()
	own := func() *client.Client { return harness.Connect(t, c.Addresses(), client.WithMaxBatchRecords(8)) }
	consuming, working, subscribing := []*client.Client{own(), own()}, []*client.Client{own(), own()}, own()
	readers := []*reader{
		g.start("a subscription", true, func(ctx context.Context, add func([]byte)) error {
			sub, err := subscribing.Subscribe(ctx, "jobs.>", client.FromFirst())
			if err != nil {
				return err
			}
			return sub.Each(ctx, func(r client.Record) error { add(r.Value); return nil })
		}),
		g.start("a subscription over gRPC", true, func(ctx context.Context, add func([]byte)) error {
			return readGRPC(ctx, logv1.NewLogServiceClient(conn), add)
		}),
		g.start("a consumer with two members", false, func(ctx context.Context, add func([]byte)) error {
			return both(consuming, func(c *client.Client) error {
				in, err := c.Consumer(ctx, "billing", "jobs.>")
				if err != nil {
					return err
				}
				return in.Each(ctx, func(r client.Record) error { add(r.Value); return nil })
			})
		}),
		g.start("a queue with two workers", false, func(ctx context.Context, add func([]byte)) error {
			return both(working, func(c *client.Client) error {
				q, err := c.Queue(ctx, "workers", "jobs.>")
				if err != nil {
					return err
				}
				return q.Each(ctx, func(d client.Delivery) error { add(d.Value); return nil })
			})
		}),
	}
	stop := make(chan struct{})
	var publishing sync.WaitGroup
	for i := range 3 {
		publisher := own()
		publishing.Go(func() { g.publish(publisher, i, stop) })
	}

	g.more(2000)
	j := harness.NewJournal(0, "jobs", 1)
	leader := c.Leader(j, 0)
	at := c.Others(leader)[0]
	edited := make(chan struct{})
	g.others.Go(func() {
		defer close(edited)
		if err := addPartitions(ctx, at.Address(), partitions); err != nil {
			t.Error(err)
		}
	})
	for known := 0; known < partitions && ctx.Err() == nil; {
		if top, err := j.Topology(at.Address()); err == nil {
			known = len(top.Streams[0].Partitions)
		}
	}
	leader.Kill()
	<-edited
	g.until("all partitions are used", func() bool { return len(g.used) == partitions })
	c.Start(leader)
	g.more(5000)
	close(stop)
	publishing.Wait()
	for _, r := range readers {
		g.check(r)
	}
	g.checkLog(admin)
}

// addPartitions gives the stream more partitions.
func addPartitions(ctx context.Context, address string, partitions uint32) error {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = adminv1.NewStreamServiceClient(conn).UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "jobs", Partitions: partitions}})
	return err
}

// both calls f for each client, and returns when all calls have returned.
func both(clients []*client.Client, f func(*client.Client) error) error {
	errs := make([]error, len(clients))
	var all sync.WaitGroup
	for i, c := range clients {
		all.Go(func() { errs[i] = f(c) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// checkLog reads everything that is stored. Each record must be where it was acknowledged, and the records of a key in order: first those in
// partition 0, where all were before the change.
func (g *growth) checkLog(c *client.Client) {
	g.t.Helper()
	sub, err := c.Subscribe(g.ctx, "jobs.>", client.FromFirst())
	if err != nil {
		g.t.Fatal(err)
	}
	defer sub.Close()
	stored := 0
	numbers := make(map[string]map[uint32][]int) // by key and partition
	for r, err := range sub.CatchUp(g.ctx) {
		if err != nil {
			g.t.Fatal(err)
		}
		stored++
		if ack := g.acked[string(r.Value)]; ack.Partition != r.Partition || ack.Offset != r.Offset {
			g.t.Errorf("%q is in partition %d at offset %d, and was acknowledged as %v", r.Value, r.Partition, r.Offset, ack)
		}
		key, number, _ := strings.Cut(string(r.Value), " ")
		n, _ := strconv.Atoi(number)
		if numbers[key] == nil {
			numbers[key] = make(map[uint32][]int)
		}
		numbers[key][r.Partition] = append(numbers[key][r.Partition], n)
	}
	if stored != len(g.acked) {
		g.t.Errorf("%d records are stored, and %d were acknowledged", stored, len(g.acked))
	}
	for key, in := range numbers {
		all := in[0]
		for partition, later := range in {
			if partition != 0 {
				all = append(all, later...)
			}
		}
		if len(in) > 2 || !slices.IsSorted(all) {
			g.t.Errorf("the records of key %s are in %d partitions, and in order: %t", key, len(in), slices.IsSorted(all))
		}
	}
}
