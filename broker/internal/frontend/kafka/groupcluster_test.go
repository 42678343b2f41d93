//go:build sim || faults

package kafka_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func coordinatorOf(t *testing.T, nodes []*node.Node) *node.Node {
	t.Helper()
	var i int
	Eventually(t, "a node leads the catalog", func() bool {
		i = slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Catalog.Leads() })
		return i >= 0
	})
	return nodes[i]
}

func without(nodes []*node.Node, gone *node.Node) []*node.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == gone })
}

// groupReaders are members of a group that commit what they read.
type groupReaders struct {
	t     *testing.T
	seeds []string

	mu   sync.Mutex // guards read
	read map[string]int
}

// start starts a member. It commits its last records before it leaves.
func (r *groupReaders) start() (stop func()) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.seeds...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("spread", "lone"), kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(), kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var polling sync.WaitGroup
	polling.Go(func() {
		for ctx.Err() == nil {
			records := client.PollFetches(ctx).Records()
			if len(records) > 0 && client.CommitRecords(context.Background(), records...) == nil {
				r.mu.Lock()
				for _, record := range records {
					r.read[string(record.Value)]++
				}
				r.mu.Unlock()
			}
			client.AllowRebalance()
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		polling.Wait()
		client.Close()
	})
	r.t.Cleanup(stop)
	return stop
}

func TestGroupsInCluster(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, withDoor)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "spread", Subjects: []string{"spread"}, Partitions: 3, Replicas: 3})
	lone := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "lone", Subjects: []string{"lone"}, Partitions: 3, Replicas: 1})
	// retried asks the coordinator until no election is in the way.
	retried := func(group string, ask func(*groupClient) int16) (code int16) {
		t.Helper()
		Eventually(t, "the coordinator answers", func() bool {
			code = ask(dialGroup(t, coordinatorOf(t, nodes), group))
			return !kerr.IsRetriable(kerr.ErrorForCode(code))
		})
		return code
	}

	readers := &groupReaders{t: t, read: make(map[string]int)}
	for _, n := range nodes {
		readers.seeds = append(readers.seeds, n.Addr().String())
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(readers.seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	sent := 0
	// round publishes a record in each partition, and waits until the group has read and committed each record exactly once.
	round := func() {
		t.Helper()
		var records []*kgo.Record
		for i := range 6 {
			records = append(records, &kgo.Record{Topic: []string{"spread", "lone"}[i%2], Partition: int32(i / 2), Value: fmt.Append(nil, sent)})
			sent++
		}
		if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		Eventually(t, "the group has read all records", func() bool {
			readers.mu.Lock()
			defer readers.mu.Unlock()
			for value, times := range readers.read {
				if times > 1 {
					t.Fatalf("the group has read record %s again after its commit", value)
				}
			}
			return len(readers.read) == sent
		})
	}
	// settled waits until an operator sees so many members, which all have partitions.
	settled := func(members int) {
		t.Helper()
		Eventually(t, "the members share the partitions", func() bool {
			states, _ := nodes[2].Consumers.Consumers(t.Context(), "billing")
			owners := make(map[string]bool)
			for _, s := range states {
				owners[s.Owner] = true
			}
			return len(states) == 6 && len(owners) == members && !owners[""]
		})
	}
	stopFirst := readers.start()
	round()
	stopSecond := readers.start()
	settled(2)
	round()
	stopFirst()
	round()

	// After a new leader of the catalog, the old one answers no more. The new one knows the members.
	old := coordinatorOf(t, nodes)
	member, waiting := dialGroup(t, old, "plain"), dialGroup(t, old, "plain")
	member.lead("spread")
	joining := waiting.beginJoin("spread")
	Eventually(t, "the second member waits", func() bool { return member.heartbeat() != 0 })
	Eventually(t, "another node leads the catalog", func() bool {
		_ = old.Catalog.Group().Transfer(t.Context(), without(nodes, old)[0].Self)
		return coordinatorOf(t, nodes) != old
	})
	waiting.is(joining().ErrorCode, kerr.NotCoordinator)
	member.is(member.heartbeat(), kerr.NotCoordinator)
	member.is(member.commit("spread", 0, 1, ""), kerr.NotCoordinator)
	member.is(member.fetch("spread", 0).ErrorCode, kerr.NotCoordinator)
	Eventually(t, "the old coordinator names the new one", func() bool {
		found := member.send(&kmsg.FindCoordinatorRequest{CoordinatorKey: "plain"})().(*kmsg.FindCoordinatorResponse)
		return fmt.Sprintf("%s:%d", found.Host, found.Port) == coordinatorOf(t, nodes).Addr().String()
	})
	member.is(retried("plain", func(g *groupClient) int16 {
		g.member, g.generation = member.member, member.generation
		return g.heartbeat()
	}), nil)
	settled(1)
	round()
	stopSecond()
	stopThird := readers.start()
	round()
	stopThird()

	// While a partition has no leader, the coordinator never says that it has no offset.
	down := without(nodes, coordinatorOf(t, nodes))[0]
	lost := slices.IndexFunc(lone.Partitions, func(p catalog.Partition) bool { return p.Nodes[0] == down.Identity.Node })
	StopNode(t, down)
	nodes = without(nodes, down)
	g := dialGroup(t, coordinatorOf(t, nodes), "billing")
	g.is(g.fetch("lone", int32(lost)).ErrorCode, kerr.CoordinatorLoadInProgress)
	for partition := range int32(3) {
		g.has("spread", partition, 5, *g.fetch("spread", partition).Metadata)
	}
}
