package test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/testing/harness"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// stallLimit is when a client counts as stalled. Clients go on within 5 s on a machine that has time for them; the test reports how long they
// took.
const stallLimit = 14 * time.Second

// follower is a program that reads the stream jobs. It notes how far it has read in each partition.
type follower struct {
	mu    sync.Mutex
	next  map[uint32]uint64
	moved chan struct{}
}

func newFollower() *follower {
	return &follower{next: make(map[uint32]uint64), moved: make(chan struct{}, 1)}
}

func (f *follower) came(r client.Record) error {
	f.mu.Lock()
	f.next[r.Partition] = max(f.next[r.Partition], r.Offset+1)
	f.mu.Unlock()
	select {
	case f.moved <- struct{}{}:
	default:
	}
	return nil
}

// await waits until the program has read up to the acknowledged records.
func (f *follower) await(ctx context.Context, acks []client.Ack) error {
	for len(acks) > 0 {
		f.mu.Lock()
		there := f.next[acks[0].Partition] > acks[0].Offset
		f.mu.Unlock()
		if there {
			acks = acks[1:]
			continue
		}
		select {
		case <-f.moved:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// jobPartitions is how many partitions the stream jobs has: one for each node to lead.
const jobPartitions = 3

// publishJobs publishes a record to each partition.
func publishJobs(ctx context.Context, c *client.Client) (acks []client.Ack, err error) {
	for key, reached := 0, map[uint32]bool{}; len(reached) < jobPartitions; key++ {
		ack, err := c.Publish(ctx, client.Message{Subject: "jobs", Key: fmt.Append(nil, key)})
		if err != nil {
			return nil, err
		}
		acks, reached[ack.Partition] = append(acks, ack), true
	}
	return acks, nil
}

// TestClientsFindTheMajority cuts nodes from each other while clients reach all of them. Every kind of client must go on while the fault
// lasts, also if it began at the node that is cut off. Consumers and queues must give records again in order.
func TestClientsFindTheMajority(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := harness.NewCluster(t, harness.ClusterConfig{Switch: sw})
	c.Tidewire("stream", "create", "jobs", "--partitions", fmt.Sprint(jobPartitions))
	c.Tidewire("stream", "create", "values", "--keep-latest", "1")
	inOrder, byKey := harness.NewRepeats(false), harness.NewRepeats(true)
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	must := func(err error) {
		t.Helper()
		if err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	}
	writer := harness.Connect(t, c.Addresses())
	progress := harness.NewProgress(t)
	follow := func(name string, each func(*follower) error) {
		f := newFollower()
		reading.Go(func() { must(each(f)) })
		progress.Repeat(name, func(ctx context.Context) error {
			acks, err := publishJobs(ctx, writer)
			if err != nil {
				return err
			}
			return f.await(ctx, acks)
		})
	}
	for i, node := range c.Nodes {
		name := fmt.Sprintf(" at node %d", i+1)
		follow("a subscriber"+name, func(f *follower) error {
			sub, err := harness.Connect(t, node.Address()).Subscribe(t.Context(), "jobs", client.FromFirst())
			if err != nil {
				return err
			}
			return sub.Each(t.Context(), f.came)
		})
		kv := harness.Connect(t, node.Address()).KV("values")
		progress.Repeat("a key-value store"+name, func(ctx context.Context) error {
			_, err := kv.Put(ctx, name, nil)
			if err == nil {
				_, err = kv.Get(ctx, name)
			}
			return err
		})
		progress.Repeat("a new client"+name, func(ctx context.Context) error { return beginAt(ctx, node.Address()) })
	}
	member := func(ctx context.Context, f *follower) error { // commits nothing, so the next member gets all records again
		consumer, err := harness.Connect(t, c.Addresses()).Consumer(t.Context(), "copy", "jobs", client.ManualCommit())
		if err != nil {
			return err
		}
		defer consumer.Close()
		if err := consumer.Each(ctx, func(r client.Record) error { inOrder.Came(r); return f.came(r) }); ctx.Err() == nil {
			return err
		}
		return nil
	}
	first, replaceMember := context.WithCancel(t.Context())
	defer replaceMember()
	follow("a consumer", func(f *follower) error { return errors.Join(member(first, f), member(t.Context(), f)) })
	follow("a queue", func(f *follower) error {
		queue, err := harness.Connect(t, c.Addresses()).Queue(t.Context(), "workers", "jobs")
		if err != nil {
			return err
		}
		return queue.Each(t.Context(), func(d client.Delivery) error { byKey.Came(d.Record); return f.came(d.Record) })
	})
	conn, err := grpcbalance.NewClient("tidewire:///"+c.Addresses(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	progress.Repeat("grpcbalance", func(ctx context.Context) (err error) {
		for key := 0; key < 8 && err == nil; key++ {
			_, err = logv1.NewLogServiceClient(conn).Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "jobs", Key: fmt.Append(nil, key)}})
		}
		return err
	})

	goOn := func(when string) time.Duration {
		t.Helper()
		took, err := progress.Await(stallLimit)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		return took.Round(100 * time.Millisecond)
	}
	goOn("before any fault")
	sw.Isolate(c.Nodes[0].Address())
	began := time.Now()
	replaceMember()
	c.Tidewire("stream", "create", "late", "--timeout", stallLimit.String()) // the command line has the address of node 1 first
	goOn("while node 1 is cut off")
	isolated := time.Since(began).Round(100 * time.Millisecond)
	c.Tidewire("stream", "edit", "late", "--max-records", "4711", "--yes")
	if said := c.Tidewire("stream", "show", "late", "--json"); !strings.Contains(said, "4711") {
		t.Errorf("stream show says:\n%s", said)
	}
	if said := c.Tidewire("cluster", "status", "--json"); strings.Count(said, `"reachable": true`) != 2 {
		t.Errorf("cluster status says:\n%s", said)
	}
	sw.Heal()
	c.Tidewire("cluster", "status", "--wait", "30s")
	sw.Cut(c.Nodes[1].Address(), c.Nodes[2].Address())
	bridged := goOn("while nodes 2 and 3 do not reach each other")
	progress.Stop()
	again := 0
	for _, r := range []*harness.Repeats{inOrder, byKey} {
		n, err := r.Await(stallLimit)
		must(err)
		again += n
	}
	if again == 0 {
		t.Error("no record has come again, so their order was not checked")
	}
	sw.Heal()
	harness.Report(t, "clients while nodes are cut from each other", "all went on after %v (one node cut off) and %v (one link cut); %d records came again, in order",
		isolated, bridged, again)
}

// beginAt connects to one node, and reads what it publishes itself.
func beginAt(ctx context.Context, address string) error {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	sub, err := c.Subscribe(ctx, "jobs")
	if err != nil {
		return err
	}
	acks, err := publishJobs(ctx, c)
	if err != nil {
		return err
	}
	for _, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		break
	}
	_, err = c.Fetch(ctx, "jobs", acks[0].Partition, client.FromOffset(acks[0].Offset), client.ReadYourWrites(acks[0]))
	return err
}

// A follower has just lost its peers and does not know that yet, so it answers readers with what it has. An export still has every record.
func TestExportAtLaggingFollower(t *testing.T) {
	t.Parallel()
	for behind := 1; behind <= 2; behind++ { // the client asks one of these first
		t.Run(fmt.Sprint("node ", behind+1), func(t *testing.T) {
			sw := harness.NewSwitch(t)
			c := harness.NewCluster(t, harness.ClusterConfig{Switch: sw})
			c.Tidewire("stream", "create", "orders")
			c.Tidewire("cluster", "status", "--wait", "60s")
			c.Tidewire("cluster", "transfer", "orders", "--to", "1")
			sw.Isolate(c.Nodes[behind].Address())
			defer sw.Heal()
			c.Tidewire("pub", "orders", "acknowledged")
			if got := c.Tidewire("sub", "orders", "--no-follow", "--quiet"); got != "acknowledged\n" {
				t.Errorf("the export is %q", got)
			}
		})
	}
}

// A node that takes itself for the leader may count too few records: it may be deposed, or just elected. So an export ends where a majority says.
func TestExportNeedsMajority(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := harness.NewCluster(t, harness.ClusterConfig{Switch: sw})
	c.Tidewire("stream", "create", "orders")
	c.Tidewire("cluster", "status", "--wait", "60s")
	c.Tidewire("cluster", "transfer", "orders", "--to", "1")
	for _, node := range c.Nodes {
		sw.Isolate(node.Address())
	}
	defer sw.Heal()
	out, err := exec.CommandContext(harness.Context(t), harness.Binary(t, harness.Plain),
		"sub", "orders", "--no-follow", "--timeout", "5s", "--server", c.Nodes[0].Address()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "cannot read orders") {
		t.Errorf("%v: %s", err, out)
	}
}

// A node whose replica is behind must not conclude that lower limits delete nothing.
func TestLowerLimitAtLaggingNode(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := harness.NewCluster(t, harness.ClusterConfig{Switch: sw})
	c.Tidewire("stream", "create", "orders")
	c.Tidewire("cluster", "status", "--wait", "60s")
	c.Tidewire("cluster", "transfer", "orders", "--to", "2") // node 1 leads the catalog, so node 3 can still change streams
	sw.Cut(c.Nodes[1].Address(), c.Nodes[2].Address())
	defer sw.Heal()
	c.Tidewire("pub", "orders", "one")
	c.Tidewire("pub", "orders", "two")
	out, err := exec.CommandContext(harness.Context(t), harness.Binary(t, harness.Plain),
		"stream", "edit", "orders", "--max-records", "1", "--timeout", "30s", "--server", c.Nodes[2].Address()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "permanently delete") {
		t.Errorf("%v: %s", err, out)
	}
}
