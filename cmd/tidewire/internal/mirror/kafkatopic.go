package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// kafkaSource is a Kafka topic as a Source. A partition ends at its last stable offset, which is where the oldest
// open transaction begins.
type kafkaSource struct {
	*Kafka
	name         string
	decompressor kgo.Decompressor
}

// FromKafka returns a topic as a source.
func FromKafka(k *Kafka, topic string) Source {
	return &kafkaSource{Kafka: k, name: topic, decompressor: kgo.DefaultDecompressor()}
}

// topic says where the partitions of a topic are.
type topic struct {
	cluster    string
	id         [16]byte                              // zero before Kafka 2.8
	partitions []kmsg.MetadataResponseTopicPartition // by number
}

// Values in Kafka's requests.
const (
	// Special timestamps of ListOffsets.
	earliest = -2
	latest   = -1

	// Isolation levels.
	readUncommitted = 0
	readCommitted   = 1
)

func (s *kafkaSource) Describe(ctx context.Context) (*Stream, error) {
	t, err := s.locate(ctx)
	if err != nil {
		return nil, err
	}
	starts, err := s.offsets(ctx, t, earliest, readUncommitted)
	if err != nil {
		return nil, err
	}
	stable, err := s.offsets(ctx, t, latest, readCommitted)
	if err != nil {
		return nil, err
	}
	ends, err := s.offsets(ctx, t, latest, readUncommitted)
	if err != nil {
		return nil, err
	}
	st := &Stream{Origin: fmt.Sprintf("Kafka cluster %s, topic %x", t.cluster, t.id), topic: t}
	for i, p := range t.partitions {
		st.Ranges = append(st.Ranges, Range{Start: min(starts[i], stable[i]), End: stable[i]})
		st.Unstable += ends[i] - min(stable[i], ends[i])
		st.Session += fmt.Sprint(p.Leader, ":", p.LeaderEpoch, " ")
	}
	// Without a topic id, only the records can show that the topic was recreated. So each round gets a new session.
	if t.id == [16]byte{} {
		st.Session = rand.Text()
	}
	st.Settings, err = s.settings(ctx)
	return st, err
}

// locate asks for the partitions of the topic and their leaders.
func (s *kafkaSource) locate(ctx context.Context) (*topic, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &s.name}}
	got, err := request.RequestWith(ctx, s)
	switch {
	case err != nil:
		return nil, err
	case len(got.Topics) != 1 || got.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code:
		return nil, errNoStream
	case got.Topics[0].ErrorCode != 0:
		return nil, codeError(got.Topics[0].ErrorCode, "topic %s", s.name)
	}
	t := &topic{id: got.Topics[0].TopicID, partitions: slices.Clone(got.Topics[0].Partitions)}
	if got.ClusterID != nil {
		t.cluster = *got.ClusterID
	}
	slices.SortFunc(t.partitions, func(a, b kmsg.MetadataResponseTopicPartition) int {
		return cmp.Compare(a.Partition, b.Partition)
	})
	for i, p := range t.partitions {
		if int(p.Partition) != i || p.Leader < 0 {
			return nil, fmt.Errorf("partition %d has no leader", i)
		}
	}
	if len(t.partitions) == 0 {
		return nil, errors.New("the topic has no partitions yet")
	}
	return t, nil
}

// offsets returns the earliest or the latest offset of each partition.
func (s *kafkaSource) offsets(ctx context.Context, t *topic, which int64, isolation int8) ([]uint64, error) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.IsolationLevel = isolation
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: s.name}}
	for _, p := range t.partitions {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition = p.Partition
		one.Timestamp = which
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, one)
	}
	got, err := request.RequestWith(ctx, s)
	if err != nil {
		return nil, err
	}
	const unknown = math.MaxUint64
	offsets := slices.Repeat([]uint64{unknown}, len(t.partitions))
	for _, answer := range got.Topics {
		for _, p := range answer.Partitions {
			if err := codeError(p.ErrorCode, "the offsets of partition %d", p.Partition); err != nil {
				return nil, err
			}
			if p.Partition >= 0 && int(p.Partition) < len(offsets) && p.Offset >= 0 {
				offsets[p.Partition] = uint64(p.Offset)
			}
		}
	}
	if i := slices.Index(offsets, unknown); i >= 0 {
		return nil, fmt.Errorf("partition %d does not tell its offsets", i)
	}
	return offsets, nil
}

// settings translates the topic's configs into the settings of a stream that retains the same records.
func (s *kafkaSource) settings(ctx context.Context) (*adminv1.Stream, error) {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: s.name,
	}}
	got, err := request.RequestWith(ctx, s)
	if err != nil {
		return nil, err
	}
	if len(got.Resources) != 1 {
		return nil, errors.New("the broker does not tell the settings of the topic")
	}
	if err := codeError(got.Resources[0].ErrorCode, "the settings of the topic (DescribeConfigs)"); err != nil {
		return nil, err
	}
	values := make(map[string]string)
	for _, c := range got.Resources[0].Configs {
		if c.Value != nil {
			values[c.Name] = *c.Value
		}
	}
	st := &adminv1.Stream{Subjects: []string{s.name}, Retention: new(adminv1.Retention)}
	policy := cmp.Or(values["cleanup.policy"], "delete")
	st.KafkaSettings = copiedConfigs(got.Resources[0].Configs)
	st.MaxRecordBytes = uint32(kafkatopic.RecordLimit(values[kafkatopic.MaxMessageBytes]))
	if strings.Contains(policy, "compact") {
		st.KeepLatest = 1
	}
	if !strings.Contains(policy, "delete") { // Kafka then ignores the limits
		return st, nil
	}
	st.KafkaCompactDelete = st.KeepLatest > 0
	// In Kafka, -1 means no limit and 0 is the lowest limit. In Tidewire, 0 means no limit, so Kafka's 0 becomes 1. An
	// age that overflows a time.Duration counts as no limit.
	ms, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	if err == nil && ms >= 0 && ms <= math.MaxInt64/int64(time.Millisecond) {
		st.Retention.MaxAge = durationpb.New(time.Duration(max(ms, 1)) * time.Millisecond)
	}
	if size, err := strconv.ParseInt(values["retention.bytes"], 10, 64); err == nil && size >= 0 {
		st.Retention.MaxBytes = uint64(max(size, 1))
	}
	return st, nil
}

// copiedConfigs returns the configs that a mirror takes over besides its limits: those that are set for the topic, and
// the broker's defaults that Tidewire enforces. It leaves out configs that Tidewire would refuse.
func copiedConfigs(configs []kmsg.DescribeConfigsResponseResourceConfig) []string {
	copied := make(kafkatopic.Settings)
	for _, c := range configs {
		isLimit := c.Name == kafkatopic.RetentionTime || c.Name == kafkatopic.RetentionBytes
		if isLimit || c.Value == nil {
			continue
		}
		if err := copied.Set(c.Name, *c.Value); err != nil {
			continue
		}
		isDefault := c.Source != kmsg.ConfigSourceDynamicTopicConfig
		if isDefault && !slices.Contains(copied.Enforced(), c.Name) {
			delete(copied, c.Name)
		}
	}
	return copied.List()
}
