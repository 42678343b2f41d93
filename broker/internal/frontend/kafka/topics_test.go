package kafka_test

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestCreateAndDeleteTopics(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 2, "retention.ms=60000", "retention.bytes=1000000", "segment.bytes=5", "min.insync.replicas=2")
	c.create("a.b", -1, "cleanup.policy=compact", "retention.ms=1") // as in Kafka, the limit does not apply
	state := n.Catalog.State()
	if st := state.Stream("a"); len(st.Partitions) != 2 || st.Retention != (wire.Retention{MaxAge: time.Minute, MaxBytes: 1e6}) || st.KeepLatest != 0 {
		t.Errorf("%+v", st)
	}
	if st := state.Stream("a.b"); len(st.Partitions) != 1 || st.Retention != (wire.Retention{}) || st.KeepLatest != 1 {
		t.Errorf("%+v", st)
	}
	for _, r := range []struct {
		topic kmsg.CreateTopicsRequestTopic
		want  *kerr.Error
		words string
	}{
		{topicWith("a", 1), kerr.TopicAlreadyExists, ""},
		{topicWith("b c", 1), kerr.InvalidTopicException, "1 to 128 characters"},
		{topicWith("b", 0), kerr.InvalidPartitions, ""},
		{topicWith("b", 1, "retention.days=7"), kerr.InvalidConfig, "retention.days does not exist"},
		{topicWith("b", 1, "retention.ms=7d"), kerr.InvalidConfig, "whole number"},
		{topicWith("b", 1, "retention.bytes=0"), kerr.InvalidConfig, "above 0"},
		{topicWith("b", 1, "cleanup.policy=none"), kerr.InvalidConfig, "delete, compact"},
		{topicWith("b", 1, "message.timestamp.type=Now"), kerr.InvalidConfig, "CreateTime or LogAppendTime"},
		{topicWith("b", 1, "min.compaction.lag.ms=-1"), kerr.InvalidConfig, "at least 0"},
		{topicWith("b", 1, "max.message.bytes=0"), kerr.InvalidConfig, "at least 1"},
		{kmsg.CreateTopicsRequestTopic{Topic: "b", NumPartitions: 1, ReplicationFactor: 3}, kerr.InvalidReplicationFactor, "which is 1"},
	} {
		told := c.tryCreate(r.topic)
		wantCode(t, told.ErrorCode, told.ErrorMessage, r.want, r.words)
	}
	checked := askRaw[*kmsg.CreateTopicsResponse](c, &kmsg.CreateTopicsRequest{Version: 6, ValidateOnly: true, Topics: []kmsg.CreateTopicsRequestTopic{topicWith("b", 4)}})
	if told := checked.Topics[0]; told.ErrorCode != 0 || told.NumPartitions != 4 {
		t.Errorf("%+v", told)
	}
	wantCode(t, c.metadata("b").Topics[0].ErrorCode, nil, kerr.UnknownTopicOrPartition, "")

	for _, want := range []*kerr.Error{nil, kerr.InvalidPartitions} {
		told := askRaw[*kmsg.CreatePartitionsResponse](c, &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "a", Count: 3}}}).Topics[0]
		wantCode(t, told.ErrorCode, told.ErrorMessage, want, "")
	}
	deleted := askRaw[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"a.b", "b"}}).Topics
	wantCode(t, deleted[0].ErrorCode, nil, nil, "")
	wantCode(t, deleted[1].ErrorCode, nil, kerr.UnknownTopicOrPartition, "")
	if all := c.metadata().Topics; len(all) != 1 || *all[0].Topic != "a" || len(all[0].Partitions) != 3 {
		t.Errorf("%+v", all)
	}
}

func TestSettingsOfTopics(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1, "retention.bytes=5000000")
	c.create("keys", 1, "cleanup.policy=compact")
	has := func(topic, want string) {
		t.Helper()
		var values []string
		for _, s := range askRaw[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"cleanup.policy", "retention.ms", "retention.bytes"}}}}).Resources[0].Configs {
			values = append(values, *s.Value)
		}
		if got := strings.Join(values, " "); got != want {
			t.Errorf("%s has %q, want %q", topic, got, want)
		}
	}
	alter := func(topic string, want *kerr.Error, changes ...string) {
		t.Helper()
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
		for _, change := range changes {
			name, value, sets := strings.Cut(change, "=")
			r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
			if !sets {
				r.Configs[len(r.Configs)-1].Op = kmsg.IncrementalAlterConfigOpDelete
			}
		}
		told := askRaw[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}).Resources[0]
		wantCode(t, told.ErrorCode, told.ErrorMessage, want, "")
	}
	alter("a", nil, "retention.ms=90000")
	c.stores("a", batchOf(valued("no key")...), 0)
	alter("a", kerr.InvalidConfig, "retention.ms=1", "cleanup.policy=compact")
	has("a", "delete 90000 5000000")
	alter("a", nil, "retention.bytes")
	has("a", "delete 90000 -1")
	askRaw[*kmsg.AlterConfigsResponse](c, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: "a", Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.bytes", Value: new("7000000")}}}}})
	has("a", "delete -1 7000000")

	keeps := func(want time.Duration) {
		t.Helper()
		if got := n.Catalog.State().Stream("keys").Retention.MaxAge; got != want {
			t.Errorf("the stream has the limit %s, want %s", got, want)
		}
	}
	alter("keys", nil, "retention.ms=90000", "no.such.setting")
	has("keys", "compact 90000 -1")
	keeps(0)
	alter("keys", nil, "cleanup.policy=compact, delete")
	has("keys", "compact,delete 90000 -1")
	keeps(90 * time.Second)
	alter("keys", nil, "cleanup.policy=compact")
	has("keys", "compact 90000 -1")
	keeps(0)
	alter("keys", nil, "retention.ms")
	has("keys", "compact -1 -1")
	alter("keys", nil, "cleanup.policy=compact,delete")
	has("keys", "compact,delete -1 -1")
	alter("keys", nil, "cleanup.policy=compact")
	has("keys", "compact -1 -1")
}

func TestDeleteRecordsNeedsTheDeletePolicy(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("compacted", 1, "cleanup.policy=compact")
	c.create("both", 1, "cleanup.policy=compact,delete")
	c.create("limited", 1, "cleanup.policy=compact,delete", "retention.bytes=5000000")
	c.create("edited", 1, "cleanup.policy=compact,delete", "retention.bytes=5000000")
	if _, err := nodetest.Operator(n).UpdateStream(t.Context(), "edited", catalog.StreamUpdate{Retention: new(wire.Retention)}, false); err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]*kerr.Error{"compacted": kerr.PolicyViolation, "both": nil, "limited": nil, "edited": nil} {
		c.stores(topic, batchOf(kmsg.Record{Key: []byte("k"), Value: []byte("live")}), 0)
		for _, below := range []int64{1, -1} {
			told := askRaw[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: below}}}}}).Topics[0].Partitions[0]
			if wantCode(t, told.ErrorCode, nil, want, ""); want == nil && told.LowWatermark != 1 {
				t.Errorf("%s starts at %d, want 1", topic, told.LowWatermark)
			}
		}
	}
	c.holds("compacted", 0, "live")
}

// A policy that only a limit implies ends with that limit, also if a client has changed another setting meanwhile.
func TestImpliedPolicyIsNotStored(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "keys", KeepLatest: 1, Retention: wire.Retention{MaxBytes: 5_000_000}})
	altered := askRaw[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "keys",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "segment.ms", Value: new("100000")}}}}}).Resources[0]
	wantCode(t, altered.ErrorCode, altered.ErrorMessage, nil, "")
	if _, err := nodetest.Operator(n).UpdateStream(t.Context(), "keys", catalog.StreamUpdate{Retention: new(wire.Retention)}, false); err != nil {
		t.Fatal(err)
	}
	c.stores("keys", batchOf(kmsg.Record{Key: []byte("k"), Value: []byte("live")}), 0)
	told := askRaw[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "keys", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}}).Topics[0].Partitions[0]
	wantCode(t, told.ErrorCode, nil, kerr.PolicyViolation, "")
}

// A backup has the settings that the admin API shows, and a restore creates the stream from them.
func TestRestoreKeepsTheCleanupPolicy(t *testing.T) {
	t.Parallel()
	for policy, want := range map[string]*kerr.Error{"compact": kerr.PolicyViolation, "compact,delete": nil} {
		n := loneNode(t)
		c, api := dialRaw(t, n), nodetest.Administer(t, n)
		c.create("keys", 1, "cleanup.policy="+policy)
		saved, err := api.GetStream(t.Context(), &adminv1.GetStreamRequest{Name: "keys"})
		if err != nil {
			t.Fatal(err)
		}
		saved.Stream.Name, saved.Stream.Subjects, saved.Stream.Restoring = "copy", nil, true
		api.Create(saved.Stream)
		if _, err := nodetest.Operator(n).UpdateStream(t.Context(), "copy", catalog.StreamUpdate{Restored: true}, false); err != nil {
			t.Fatal(err)
		}
		c.stores("copy", batchOf(kmsg.Record{Key: []byte("k"), Value: []byte("live")}), 0)
		told := askRaw[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "copy", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}}).Topics[0].Partitions[0]
		wantCode(t, told.ErrorCode, nil, want, "")
	}
}

func TestDevCreatesTopicsAndHasAnotherAddress(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.Dev, c.KafkaAddress = true, "127.0.0.1:0" })
	socket, err := net.Dial("tcp", n.Port.KafkaAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	told := (&rawClient{t, socket}).metadata("new")
	if b := told.Brokers[0]; net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))) != n.Address || n.Address == socket.RemoteAddr().String() || len(told.Topics[0].Partitions) != 1 {
		t.Errorf("%+v", told)
	}
	second := loneNode(t, func(c *env.Config) { c.Dev, c.KafkaAddress = true, socket.RemoteAddr().String() })
	if got := second.Port.KafkaAddr().String(); got != second.Address {
		t.Errorf("with its port taken, a node names %s", got)
	}

	off := dialRaw(t, nodetest.StartNode(t, t.TempDir()))
	off.send(&kmsg.ApiVersionsRequest{})
	off.ended()
}
