package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A Kafka group has committed in one of two partitions.
func TestGroupWithOffsetsInSomePartitions(t *testing.T) {
	t.Parallel()
	n := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), KafkaEnabled: true}))
	t.Cleanup(func() { clitest.StopNode(t, n) })
	c := newCLI(t, n)
	kafka := sure(kgo.NewClient(kgo.SeedBrokers(n.Addr().String()), kgo.RecordPartitioner(kgo.ManualPartitioner())))
	defer kafka.Close()
	put := func(value string) {
		sure(kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "one", Partition: 1, Value: []byte(value)}).First())
	}
	c.ok("stream", "create", "one", "--subject", "one", "--partitions", "2")
	put("old")
	commit := kmsg.OffsetCommitRequest{Group: "app", Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "one", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}}}
	sure(commit.RequestWith(t.Context(), kafka))

	c.typing("consumers: {}").ok(applying("--prune", "--yes")...)
	c.says("consumer ls", "app")

	to := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	to.ok("mirror", "one", "--from", n.Addr().String(), "--once")
	if shown := to.ok("consumer", "show", "app", "--json"); strings.Count(shown, `"partition":`) != 1 {
		t.Errorf("the mirror has another group than its source: %s", shown)
	}

	c.typing("consumers: {app: {filter: one, from: next, expire: 1d}}").ok(applying("--yes")...)
	put("new")
	c.says("sub one --as app --count 1", "new")
}
