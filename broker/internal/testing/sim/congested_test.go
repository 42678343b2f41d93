//go:build sim

package sim

import (
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// kafkaBatch returns a batch for partition 0 with a record of random bytes for each size.
func kafkaBatch(sizes ...int) kmsg.ProduceRequestTopicPartition {
	const beforeLength, beforeSummed = 12, 21
	count := int32(len(sizes))
	b := kmsg.RecordBatch{Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: count, LastOffsetDelta: count - 1}
	for i, size := range sizes {
		r := kmsg.Record{OffsetDelta: int32(i), Value: sized(size).Value}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	encoded := b.AppendTo(nil)
	b.Length = int32(len(encoded) - beforeLength)
	b.CRC = int32(crc32.Checksum(encoded[beforeSummed:], crc32.MakeTable(crc32.Castagnoli)))
	return kmsg.ProduceRequestTopicPartition{Records: b.AppendTo(nil)}
}

// One Produce request overfills the queue of a partition with a slow follower, and then has a batch for a healthy one.
func TestKafkaProduceBesideACongestedPartition(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{Replicas: 2})
	w.create(&adminv1.Stream{Name: "healthy", Replicas: 2})
	w.placeOn("a", 1, 2)
	w.placeOn("healthy", 1, 3)
	w.narrowTo(w.machines[1], 64<<10)
	congested := kmsg.ProduceRequestTopic{Topic: "a"}
	for range 45 {
		congested.Partitions = append(congested.Partitions, kafkaBatch(900<<10))
	}
	request := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{
		congested, {Topic: "healthy", Partitions: []kmsg.ProduceRequestTopicPartition{kafkaBatch(10)}}}}
	producer := w.connectKafka(kgo.RequestTimeoutOverhead(time.Minute))
	defer producer.Close()

	got := must(request.RequestWith(w.ctx, producer.Broker(1))).Topics
	last := got[0].Partitions[len(congested.Partitions)-1]
	if last.ErrorCode != kerr.RequestTimedOut.Code || !strings.Contains(*last.ErrorMessage, "partition queue") {
		t.Errorf("the congested partition: %v, want a timeout at its full queue", kerr.ErrorForCode(last.ErrorCode))
	}
	if p := got[1].Partitions[0]; p.ErrorCode != 0 {
		t.Errorf("the healthy partition: %v: %s", kerr.ErrorForCode(p.ErrorCode), *p.ErrorMessage)
	}
}

// The stream becomes read-only while the node waits for room between the parts of a batch.
func TestKafkaBatchThatIsStoredInPartIsNotRefused(t *testing.T) {
	const parts, size = 5, 900 << 10
	w := newCopyCluster(t, 0, &adminv1.Stream{Replicas: 2, MaxRecordBytes: 8 << 20})
	w.placeOn("a", 1, 2)
	w.narrowTo(w.machines[1], 64<<10)
	topic := kmsg.ProduceRequestTopic{Topic: "a"}
	for range 9 {
		topic.Partitions = append(topic.Partitions, kafkaBatch(slices.Repeat([]int{size}, parts)...))
	}
	request := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{topic}}
	producer := w.connectKafka(kgo.RequestTimeoutOverhead(time.Minute))
	defer producer.Close()
	answer := make(chan *kmsg.ProduceResponse)
	go func() { answer <- must(request.RequestWith(w.ctx, producer.Broker(1))) }()
	time.Sleep(500 * time.Millisecond)
	w.setReadOnly("a", &adminv1.ReadOnly{MovesTo: "elsewhere"})

	got := (<-answer).Topics[0].Partitions
	first := got[slices.IndexFunc(got, func(p kmsg.ProduceResponseTopicPartition) bool {
		return p.ErrorCode != 0 && strings.Contains(*p.ErrorMessage, "read-only")
	})]
	if first.ErrorCode != kerr.RequestTimedOut.Code || !strings.Contains(*first.ErrorMessage, "may be stored") {
		t.Errorf("the batch that is stored in part: %v: %s", kerr.ErrorForCode(first.ErrorCode), *first.ErrorMessage)
	}
	if last := got[len(got)-1]; last.ErrorCode != kerr.PolicyViolation.Code {
		t.Errorf("the last batch: %v, want a refusal", kerr.ErrorForCode(last.ErrorCode))
	}
}
