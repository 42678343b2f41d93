package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/Shopify/sarama"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// oldSarama is sarama 1.38 with a Kafka version. It chooses the versions of its requests by that, and ignores ApiVersions.
type oldSarama struct{ sarama.KafkaVersion }

// oldSaramas has Telegraf's default, sarama's default, and the version that the node claims.
var oldSaramas = []oldSarama{{sarama.V0_10_2_0}, {sarama.DefaultVersion}, {sarama.V2_8_0_0}}

// A file goes through a group while each node restarts. A new member then continues at the committed offsets.
func TestOtherSaramaWhileNodesRestart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, harness.ClusterConfig{}, "")
	var all scenarios
	for _, o := range oldSaramas {
		name := "sarama-" + o.String()
		all = append(all, newScenario(t, c, client{name: name, noHeaders: !o.hasBatches(), produce: o.produce, consume: o.consume}, c.access, name))
	}
	all.step(t, "codecs", func(t *testing.T, s *scenario) {
		for _, codec := range []string{"none", "gzip", "snappy", "lz4"} {
			s.send(t, codec)
		}
		s.join()
		s.catchUp(t)
	})
	for _, node := range c.nodes.Nodes {
		all.step(t, "before the stop", func(t *testing.T, s *scenario) {
			s.repeats = true
			s.sendFile(t, "../../docs/guides/kafka.md")
		})
		node.Stop() // while the members read and commit
		await(t, func() error { return c.allLed(t) })
		all.step(t, "without a node", func(t *testing.T, s *scenario) { s.sendFile(t, "../../README.md") })
		node.Start()
		c.coordinator(t)
		all.step(t, "after the start", func(t *testing.T, s *scenario) { s.catchUp(t) })
	}
	all.step(t, "resume", func(t *testing.T, s *scenario) {
		s.leave(t)
		s.repeats = false
		s.send(t, "none")
		s.join()
		s.catchUp(t)
		s.leave(t)
	})
}

func TestOtherSaramaAdmin(t *testing.T) {
	t.Parallel()
	c := startCluster(t, harness.ClusterConfig{}, "")
	o := oldSarama{sarama.V2_8_0_0}
	admin, err := sarama.NewClusterAdmin(c.seeds, o.config())
	must(t, err)
	defer admin.Close()
	check := func(got any, err error, right bool) {
		t.Helper()
		if err != nil || !right {
			t.Fatalf("%+v: %v", got, err)
		}
	}
	s := newScenario(t, c, client{produce: o.produce, consume: o.consume}, c.access, "orders")
	s.send(t, "zstd")
	s.join()
	s.catchUp(t)
	groups, err := admin.ListConsumerGroups()
	check(groups, err, groups["orders"] == "consumer")
	described, err := admin.DescribeConsumerGroups([]string{"orders"})
	check(described, err, len(described) == 1 && len(described[0].Members) == 1)
	offsets, err := admin.ListConsumerGroupOffsets("orders", nil)
	check(offsets, err, err == nil && offsets.GetBlock("orders", 0).Offset == s.next[0])
	s.leave(t)
	must(t, admin.DeleteConsumerGroupOffset("orders", "orders", 0))
	must(t, admin.DeleteConsumerGroup("orders"))
	must(t, admin.DeleteRecords("orders", map[int32]int64{0: 1}))

	brokers, _, err := admin.DescribeCluster()
	check(brokers, err, len(brokers) == 3)
	dirs, err := admin.DescribeLogDirs([]int32{1})
	check(dirs, err, len(dirs[1]) == 1 && len(dirs[1][0].Topics) == 1)
	must(t, admin.CreateTopic("a", &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3}, false))
	must(t, admin.CreatePartitions("a", 2, nil, false))
	must(t, admin.AlterConfig(sarama.TopicResource, "a", map[string]*string{"retention.ms": new("60000")}, false))
	must(t, admin.IncrementalAlterConfig(sarama.TopicResource, "a",
		map[string]sarama.IncrementalAlterConfigsEntry{"retention.bytes": {Value: new("100000000")}}, false))
	topics, err := admin.ListTopics()
	a := topics["a"]
	check(a, err, a.NumPartitions == 2 && a.ConfigEntries["retention.ms"] != nil && a.ConfigEntries["retention.bytes"] != nil)
	must(t, admin.DeleteTopic("a"))

	if admin.CreateACL(sarama.Resource{ResourceType: sarama.AclResourceTopic, ResourceName: "orders"}, sarama.Acl{}) == nil {
		t.Error("sarama believes that it has created an ACL")
	}
	await(t, func() error {
		for _, node := range c.nodes.Nodes {
			if strings.Contains(node.Log(), "Use tidewire acl") {
				return nil
			}
		}
		return errors.New("no node has logged the refusal")
	})
}

func (o oldSarama) hasBatches() bool { return o.IsAtLeast(sarama.V0_11_0_0) }

func (o oldSarama) config() *sarama.Config {
	cfg := sarama.NewConfig()
	cfg.Version = o.KafkaVersion
	cfg.Producer.Idempotent, cfg.Producer.RequiredAcks, cfg.Net.MaxOpenRequests = o.hasBatches(), sarama.WaitForAll, 1
	cfg.Producer.Return.Successes, cfg.Producer.Retry.Max = true, 50
	cfg.Consumer.Offsets.Initial, cfg.Consumer.Offsets.AutoCommit.Interval = sarama.OffsetOldest, often
	cfg.Consumer.Group.Heartbeat.Interval, cfg.Consumer.Group.Rebalance.Retry.Backoff, cfg.Consumer.Retry.Backoff = often, often, often
	return cfg
}

func (o oldSarama) produce(_ context.Context, a access, topic, codec string, records []record) error {
	cfg := o.config()
	if err := cfg.Producer.Compression.UnmarshalText([]byte(codec)); err != nil {
		return err
	}
	p, err := sarama.NewSyncProducer(a.seeds, cfg)
	if err != nil {
		return err
	}
	var all []*sarama.ProducerMessage
	for _, r := range records {
		m := &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(r.key), Value: sarama.StringEncoder(r.value)}
		if o.hasBatches() {
			m.Headers = []sarama.RecordHeader{{Key: []byte(headerName), Value: []byte(headerValue)}}
		}
		all = append(all, m)
	}
	size := len(all)
	if codec == "none" { // leaders may move meanwhile, and this sarama retries several batches in any order
		size = 1
	}
	for some := range slices.Chunk(all, size) {
		if err = p.SendMessages(some); err != nil {
			break
		}
	}
	if each, ok := errors.AsType[sarama.ProducerErrors](err); ok {
		err = each[0] // the list says only how long it is
	}
	return errors.Join(err, p.Close())
}

func (o oldSarama) consume(ctx context.Context, a access, topics []string, group string, got func(record)) error {
	g, err := sarama.NewConsumerGroup(a.seeds, group, o.config())
	if err != nil {
		return err
	}
	defer g.Close()
	for {
		_ = g.Consume(ctx, topics, oldSaramaHandler(got)) // the next session tries again
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(often):
		}
	}
}

type oldSaramaHandler func(record)

func (oldSaramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (oldSaramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (got oldSaramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		r := record{topic: m.Topic, partition: m.Partition, offset: m.Offset, key: string(m.Key), value: string(m.Value)}
		for _, h := range m.Headers {
			r.header += fmt.Sprintf("%s=%s", h.Key, h.Value)
		}
		got(r)
		session.MarkMessage(m, "")
	}
	return nil
}
