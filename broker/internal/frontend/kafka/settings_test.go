package kafka_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// configs returns each config of a resource as NAME=VALUE.
func (c *rawClient) configs(kind kmsg.ConfigResourceType, name string) (all []string) {
	c.t.Helper()
	told := askRaw[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name}}}).Resources[0]
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, "")
	for _, config := range told.Configs {
		all = append(all, config.Name+"="+*config.Value)
	}
	return all
}

func (c *rawClient) describes(kind kmsg.ConfigResourceType, name string, want ...string) {
	c.t.Helper()
	got := c.configs(kind, name)
	for _, config := range want {
		if !slices.Contains(got, config) {
			c.t.Errorf("%s lacks %s: %q", name, config, got)
		}
	}
}

func (c *rawClient) replaceConfigs(topic string, configs ...string) {
	c.t.Helper()
	r := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	told := askRaw[*kmsg.AlterConfigsResponse](c, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{r}}).Resources[0]
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, "")
}

// whyHas waits until `tidewire why` has one finding of a kind for each of the texts, and no other.
func whyHas(t *testing.T, n *node.Node, kind string, texts ...string) {
	t.Helper()
	api := adminv1.NewFindingServiceClient(nodetest.Administer(t, n).Conn)
	nodetest.Eventually(t, fmt.Sprintf("why has %s %q", kind, texts), func() bool {
		got, err := api.Examine(t.Context(), new(adminv1.ExamineRequest))
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		for _, f := range got.Report.Findings {
			if f.Kind == kind {
				found = append(found, f.What+f.Why)
			}
		}
		lacks := func(text string) bool { return !strings.Contains(strings.Join(found, "\n"), text) }
		return len(found) == len(texts) && !slices.ContainsFunc(texts, lacks)
	})
}

func TestConfigsReadBackAndAreRestored(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c, api := dialRaw(t, n), nodetest.Administer(t, n)
	for topic, configs := range map[string][]string{
		"repartition": {"cleanup.policy=delete", "segment.bytes=52428800", "retention.ms=-1", "message.timestamp.type=CreateTime"},
		"versioned":   {"cleanup.policy=compact", "min.compaction.lag.ms=86700000", "delete.retention.ms=100", "retention.ms=5"},
		"history":     {"retention.ms=9223372036854775807", "retention.bytes=-1"},
		"mirrored":    {"max.message.bytes=1048588", "message.format.version=3.0-IV1", "message.timestamp.type=LogAppendTime"},
	} {
		c.create(topic, 1, configs...)
		c.describes(kmsg.ConfigResourceTypeTopic, topic, configs...)
		saved, err := api.GetStream(t.Context(), &adminv1.GetStreamRequest{Name: topic})
		if err != nil {
			t.Fatal(err)
		}
		saved.Stream.Name, saved.Stream.Subjects, saved.Stream.Restoring = topic+"-copy", nil, true
		api.Create(saved.Stream)
		c.describes(kmsg.ConfigResourceTypeTopic, topic+"-copy", configs...)
	}
	whyHas(t, n, "topic-config-unmet")
}

func TestUnmetConfigsReadBackAsWhatHolds(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1, "max.message.bytes=80000000", "min.insync.replicas=2", "delete.retention.ms=\xffweek", "segment.colour=red")
	c.describes(kmsg.ConfigResourceTypeTopic, "a", "max.message.bytes=16777216", "min.insync.replicas=1", "delete.retention.ms=86400000")
	whyHas(t, n, "topic-config-unmet", "max.message.bytes is 16777216, not 80000000.")
	c.replaceConfigs("a")
	whyHas(t, n, "topic-config-unmet")
}

func TestDescribedConfigsChangeNothing(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("plain", 1)
	c.create("tuned", 1, "cleanup.policy=compact", "retention.ms=5", "max.message.bytes=8000000", "segment.ms=7")
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "native", KeepLatest: 3, Retention: wire.Retention{MaxAge: time.Hour + 1, MaxRecords: 9}})
	for _, before := range n.Catalog.State().Living() {
		c.replaceConfigs(before.Name, c.configs(kmsg.ConfigResourceTypeTopic, before.Name)...)
		if after := n.Catalog.State().Stream(before.Name); after.Retention != before.Retention || after.RecordLimit != before.RecordLimit || !maps.Equal(after.Notes, before.Notes) {
			t.Errorf("%+v became %+v", before, after)
		}
	}
}

func TestLogAppendTimeInProduceAndFetch(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	c := dialRaw(t, loneNode(t, func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}))
	c.create("a", 1, "message.timestamp.type=LogAppendTime")
	var times []int64
	for range 3 {
		ahead.Add(int64(10 * time.Millisecond))
		times = append(times, c.produce("a", batchOf(valued("x", "y")...)).LogAppendTime)
	}
	records := c.fetch("a", 1)
	if len(records) != 5 || times[0] == times[1] {
		t.Fatalf("%d records, acknowledged at %d", len(records), times)
	}
	for i, r := range records {
		if r.Offset != int64(i+1) || r.Timestamp.UnixMilli() != times[r.Offset/2] || r.Attrs.TimestampType() != 1 {
			t.Errorf("offset %d has the time %d of type %d; acknowledged at %d", r.Offset, r.Timestamp.UnixMilli(), r.Attrs.TimestampType(), times)
		}
	}
	c.replaceConfigs("a")
	if told := c.produce("a", batchOf(valued("z")...)); told.LogAppendTime != -1 || c.fetch("a", 6)[0].Timestamp.UnixMilli() != 1000 {
		t.Errorf("with CreateTime: %+v", told)
	}
}

func TestCompactionLagOfATopic(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.SegmentBytes = 64 << 10 })
	c := dialRaw(t, n)
	c.create("a", 1, "cleanup.policy=compact", "min.compaction.lag.ms=3600000")
	p := n.Replicas.Partitions.All()[replica.Key{Stream: n.Catalog.State().Stream("a").ID}]
	nodetest.Eventually(t, "a segment can be compacted", func() bool {
		c.produce("a", batchOf(kmsg.Record{Key: []byte("k"), Value: make([]byte, 40<<10)}))
		n.Jobs.CompactOnce(p)
		return len(p.Raft.Log().Settled()) > 0
	})
	if first := c.fetch("a", 0)[0].Offset; first != 0 {
		t.Fatalf("within the lag, the first record is %d", first)
	}
	c.replaceConfigs("a", "min.compaction.lag.ms=1")
	nodetest.Eventually(t, "replaced records go", func() bool {
		n.Jobs.CompactOnce(p)
		return c.fetch("a", 0)[0].Offset > 0
	})
}

func (c *rawClient) trySetConfig(topic, name, value string) kmsg.IncrementalAlterConfigsResponseResource {
	c.t.Helper()
	return askRaw[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}}}}).Resources[0]
}

func (c *rawClient) setConfig(topic, name, value string) {
	c.t.Helper()
	told := c.trySetConfig(topic, name, value)
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, "")
}

func TestConcurrentChangesOfConfigs(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	dialRaw(t, n).create("a", 1)
	var clients sync.WaitGroup
	for _, name := range []string{"retention.ms", "retention.bytes", "segment.ms"} {
		c := dialRaw(t, n)
		clients.Go(func() {
			for i := range 10 {
				c.setConfig("a", name, fmt.Sprint(90000000+i))
			}
		})
	}
	clients.Wait()
	dialRaw(t, n).describes(kmsg.ConfigResourceTypeTopic, "a", "retention.ms=90000009", "retention.bytes=90000009", "segment.ms=90000009")
}

func TestSettingTheValueThatHoldsIsAnOverride(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1, "min.insync.replicas=2")
	set := map[string]string{"min.insync.replicas": "1", "retention.ms": "-1", "cleanup.policy": "delete"}
	for name, value := range set {
		c.setConfig("a", name, value)
	}
	told := askRaw[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Version: 4,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "a"}}})
	for _, config := range told.Resources[0].Configs {
		if (config.Source == kmsg.ConfigSourceDynamicTopicConfig) != (set[config.Name] != "") {
			t.Errorf("%s has the source %s", config.Name, config.Source)
		}
	}
	whyHas(t, n, "topic-config-unmet")
}
