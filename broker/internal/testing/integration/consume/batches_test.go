//go:build sim || faults

package consume_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
)

// shop is a cluster with the stream orders, which has two partitions.
type shop struct {
	*client.Client
	t     *testing.T
	ctx   context.Context
	nodes []*node.Node
	admin *admin.Admin
}

func openShop(t *testing.T, change ...func(*env.Config)) *shop {
	s := &shop{t: t, nodes: StartCluster(t, 3, change...)}
	s.ctx, s.Client = goClient(t, s.nodes...)
	s.admin = admin.New(s.Client)
	t.Cleanup(func() { s.admin.Close() })
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "orders", Partitions: 2}), nil)
	return s
}

func (s *shop) is(err, want error) {
	s.t.Helper()
	if !errors.Is(err, want) {
		s.t.Fatalf("error %v, want %v", err, want)
	}
}

// put publishes the words of values as one batch.
func (s *shop) put(subject string, partition uint32, values string) {
	s.t.Helper()
	var all []client.Message
	for v := range strings.FieldsSeq(values) {
		all = append(all, client.Message{Subject: subject, Value: []byte(v), Placement: client.ToPartition(partition)})
	}
	_, err := s.PublishAll(s.ctx, all...)
	s.is(err, nil)
}

func (s *shop) join(options ...client.ConsumerOption) *client.Consumer {
	s.t.Helper()
	c, err := s.Consumer(s.ctx, "billing", "*.new", append(options, client.JoinAll())...)
	s.is(err, nil)
	return c
}

// reads checks the next records, in any order, and commits them.
func (s *shop) reads(c *client.Consumer, want string) {
	s.t.Helper()
	var got []string
	for r, err := range c.All(s.ctx) {
		s.is(err, nil)
		if got = append(got, string(r.Value)); len(got) == len(strings.Fields(want)) {
			break
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		s.t.Fatalf("got %v, want %s", got, want)
	}
	s.is(c.CommitAll(s.ctx), nil)
}

func (s *shop) readsNothing(c *client.Consumer) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 300*time.Millisecond)
	defer cancel()
	s.is(c.Each(ctx, func(r client.Record) error { return fmt.Errorf("got %s", r.Value) }), context.DeadlineExceeded)
}

func (s *shop) lags(of func(context.Context) (client.Lag, error), want uint64) {
	s.t.Helper()
	if lag, err := of(s.ctx); err != nil || lag.Records != want || lag.Oldest.IsZero() != (want == 0) {
		s.t.Fatalf("lag %+v, %v; want %d", lag, err, want)
	}
}

func (s *shop) owns(c *client.Consumer, n int) {
	s.t.Helper()
	Eventually(s.t, fmt.Sprint("the member has ", n, " partitions"), func() bool { return len(c.Assigned()) == n })
}

var errFails = errors.New("the handler fails")

func TestFailedBatchIsRedelivered(t *testing.T) {
	s := openShop(t)
	c := s.join()
	s.owns(c, 2)
	s.put("orders.new", 0, "a b c d")
	s.put("orders.old", 0, "x")
	s.put("orders.new", 0, "e f g")
	var got []string
	failAt := func(first string, before func([]client.Record)) {
		t.Helper()
		s.is(c.EachBatch(s.ctx, 3, time.Hour, func(b []client.Record) error {
			if got = append(got, fmt.Sprintf("%s%s%s", b[0].Value, b[1].Value, b[2].Value)); string(b[0].Value) != first {
				return nil
			}
			before(b)
			return errFails
		}), errFails)
	}
	failAt("d", func([]client.Record) { s.lags(c.Lag, 4) })
	s.is(c.CommitAll(s.ctx), nil)
	failAt("d", func(b []client.Record) { s.is(c.CommitRecords(s.ctx, b[:1]), nil) })
	failAt("e", func([]client.Record) {})
	if !slices.Equal(got, []string{"abc", "def", "def", "efg"}) {
		t.Fatal(got)
	}
	ctx, cancel := context.WithTimeout(s.ctx, 300*time.Millisecond) // ends before the batch is complete
	defer cancel()
	s.is(c.EachBatch(ctx, 10, time.Hour, func([]client.Record) error { return errFails }), context.DeadlineExceeded)
	s.is(c.Close(), nil)
	s.reads(s.join(), "e f g")
}

func TestBatchFailsAfterLeaderChange(t *testing.T) {
	s := openShop(t)
	c := s.join()
	s.put("orders.new", 0, "a b")
	s.is(c.EachBatch(s.ctx, 10, 0, func([]client.Record) error {
		StopNode(t, LeaderOf(t, s.nodes, s.nodes[0].Catalog.State().Stream("orders")))
		s.lags(c.Lag, 2)
		s.owns(c, 2)
		s.put("orders.new", 0, "c")
		return errFails
	}), errFails)
	s.reads(c, "a b c")
}

func TestMemberPauses(t *testing.T) {
	s := openShop(t)
	c := s.join()
	s.put("orders.new", 0, "a b c")
	s.reads(c, "a")
	s.is(c.Each(s.ctx, func(r client.Record) error { c.PausePartitions(r.PartitionID()); return errFails }), errFails)
	s.put("orders.new", 0, "d")
	s.put("orders.new", 1, "x y")
	s.reads(c, "x")
	c.Pause()
	c.ResumePartitions(client.PartitionID{Stream: "orders", Partition: 1})
	s.readsNothing(c)
	s.lags(c.Lag, 4)
	c.Resume()
	s.reads(c, "y")
	s.readsNothing(c)
	c.ResumePartitions(client.PartitionID{Stream: "orders", Partition: 0})
	s.reads(c, "b c d")
	s.lags(c.Lag, 0)
}

func TestWorkerPauses(t *testing.T) {
	s := openShop(t)
	join := func() *client.Queue {
		q, err := s.Queue(s.ctx, "workers", "orders.new", client.JoinAll(), client.AckWait(time.Hour))
		s.is(err, nil)
		return q
	}
	works := func(q *client.Queue, n int) {
		t.Helper()
		for _, d := range fetchJobs(t, q, n) {
			if d.Ack(); d.Deliveries != 1 {
				t.Fatalf("delivery %d of %s", d.Deliveries, d.Value)
			}
		}
		s.lags(q.Lag, 0)
	}
	paused := join()
	s.put("orders.new", 0, "a b c")
	paused.Pause()
	if got, err := paused.Fetch(s.ctx, 1, 300*time.Millisecond); len(got) > 0 || err != nil {
		t.Fatal(got, err)
	}
	other := join()
	works(other, 3)
	s.is(other.Close(), nil)
	s.put("orders.new", 1, "d e")
	paused.Resume()
	works(paused, 2)
}

func TestRebalanceCallbacks(t *testing.T) {
	s := openShop(t)
	events := make(chan string, 100)
	note := func(what string) client.RebalanceFunc {
		return func(ctx context.Context, c *client.Consumer, ids []client.PartitionID) error {
			for range ids {
				events <- what
			}
			if what != "revoked" {
				return nil
			}
			return c.CommitAll(ctx)
		}
	}
	expect := func(all string) {
		t.Helper()
		for want := range strings.FieldsSeq(all) {
			Eventually(t, want, func() bool { return len(events) > 0 })
			if got := <-events; got != want {
				t.Fatalf("%s, want %s", got, want)
			}
		}
	}
	c := s.join(client.ManualCommit(), client.SessionTime(3*time.Second),
		client.OnAssigned(note("assigned")), client.OnRevoked(note("revoked")), client.OnLost(note("lost")))
	go c.Each(s.ctx, func(client.Record) error { events <- "record"; return nil })
	expect("assigned assigned")
	s.put("orders.new", 0, "a")
	s.put("orders.new", 1, "b")
	expect("record record")
	second := s.join(client.OnRevoked(note("closed")))
	expect("revoked")
	s.owns(second, 1)
	s.readsNothing(second) // the callback has committed
	s.is(second.Close(), nil)
	expect("closed assigned")
	for _, n := range s.nodes {
		StopNode(t, n)
	}
	expect("lost")
}

func TestSeveralFilters(t *testing.T) {
	s := openShop(t)
	c := s.join(client.MoreFilters("refunds.>", "orders.paid", "orders.new"))
	s.put("orders.new", 0, "a")
	s.put("orders.viewed", 0, "x")
	s.put("orders.paid", 1, "b")
	s.lags(c.Lag, 2)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds", Subjects: []string{"refunds.eu"}}), nil)
	s.put("refunds.eu", 0, "c")
	s.reads(c, "a b c")
	s.readsNothing(c)
	s.join(client.MoreFilters("orders.new", "orders.paid", "refunds.>"))
}

func TestCommitAllLeavesOutIncompleteBatch(t *testing.T) {
	s := openShop(t)
	c := s.join(client.ManualCommit())
	s.owns(c, 2)
	s.put("orders.old", 0, "x")
	s.put("orders.new", 0, "a b")
	ctx, cancel := context.WithTimeout(s.ctx, 300*time.Millisecond)
	defer cancel()
	var committer sync.WaitGroup
	committer.Go(func() {
		for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
			c.CommitAll(ctx)
		}
	})
	s.is(c.EachBatch(ctx, 10, time.Hour, func([]client.Record) error { return errFails }), context.DeadlineExceeded)
	committer.Wait()
	s.lags(c.Lag, 2)
	s.reads(c, "a b")
}

// Records that the filter has left out before a failed batch must not look uncommitted.
func TestFailedBatchDelaysNoHandover(t *testing.T) {
	s := openShop(t)
	c := s.join(client.ManualCommit(), client.SessionTime(time.Hour))
	s.put("orders.old", 0, "x")
	s.put("orders.new", 0, "a")
	s.is(c.EachBatch(s.ctx, 1, 0, func([]client.Record) error { return errFails }), errFails)
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	s.owns(c, 0)
}

func TestCallbackInCloseCommitsNoUnprocessedRecord(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a b")
	commit := client.OnRevoked(func(ctx context.Context, c *client.Consumer, _ []client.PartitionID) error { return c.CommitAll(ctx) })
	for _, options := range [][]client.ConsumerOption{{commit, client.ManualCommit()}, {commit}} {
		c := s.join(options...)
		for r, err := range c.All(s.ctx) {
			if s.is(err, nil); string(r.Value) == "b" {
				break
			}
		}
		s.is(c.Close(), nil)
	}
	s.reads(s.join(), "b")
}
