package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A narrower filter would lock the Kafka clients out of their group.
func TestSubKeepsTheFiltersOfAKafkaGroup(t *testing.T) {
	t.Parallel()
	n := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, KafkaEnabled: true}))
	t.Cleanup(func() { clitest.StopNode(t, n) })
	c, kafka := newCLI(t, n), sure(kgo.NewClient(kgo.SeedBrokers(n.Addr().String())))
	defer kafka.Close()
	c.ok("stream", "create", "wide")
	c.ok("stream", "create", "exact", "--subject", "exact")
	commit := kmsg.OffsetCommitRequest{Group: "app", Generation: -1}
	for _, topic := range []string{"wide", "exact"} {
		c.ok("pub", topic, "x")
		commit.Topics = append(commit.Topics, kmsg.OffsetCommitRequestTopic{Topic: topic, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)})
	}
	sure(commit.RequestWith(t.Context(), kafka))
	if r := c.run("sub", "wide", "--as", "app", "--count", "1"); !strings.Contains(r.err, "TW-6040") {
		t.Errorf("a narrower filter: %+v", r)
	}
	c.says("sub exact --as app --count 1", "x")
}
