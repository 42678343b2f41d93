package kafka_test

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func withDoor(c *env.Config) { c.KafkaEnabled, c.Dev = true, false }

func loneNode(t *testing.T, change ...func(*env.Config)) *node.Node {
	return nodetest.StartNode(t, t.TempDir(), append([]func(*env.Config){withDoor}, change...)...)
}

// rawClient sends the requests that a test makes, and repeats none.
type rawClient struct {
	t testing.TB
	net.Conn
}

func dialRaw(t testing.TB, n *node.Node) *rawClient {
	t.Helper()
	c, err := net.Dial("tcp", n.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(2 * nodetest.Patience))
	return &rawClient{t, c}
}

func encodeRequest(req kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, 7)
}

func (c *rawClient) send(reqs ...kmsg.Request) {
	c.t.Helper()
	for _, req := range reqs {
		if _, err := c.Write(encodeRequest(req)); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *rawClient) frame() []byte {
	c.t.Helper()
	var size [4]byte
	_, err := io.ReadFull(c, size[:])
	b := make([]byte, binary.BigEndian.Uint32(size[:]))
	if err == nil {
		_, err = io.ReadFull(c, b)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return b
}

func receiveRaw[A kmsg.Response](c *rawClient, req kmsg.Request) A {
	c.t.Helper()
	resp, body := req.ResponseKind(), c.frame()[4:]
	if resp.IsFlexible() && req.Key() != kmsg.ApiVersions.Int16() {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		c.t.Fatal(err)
	}
	return resp.(A)
}

func askRaw[A kmsg.Response](c *rawClient, req kmsg.Request) A {
	c.t.Helper()
	c.send(req)
	return receiveRaw[A](c, req)
}

// ended checks that the node closes the connection without another answer.
func (c *rawClient) ended() {
	c.t.Helper()
	if n, err := c.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("the connection goes on: %d bytes, %v", n, err)
	}
}

// wantCode checks the code of an answer, and a part of its words. A nil want is no error.
func wantCode(t testing.TB, code int16, words *string, want *kerr.Error, part string) {
	t.Helper()
	said := ""
	if words != nil {
		said = *words
	}
	if got := kerr.TypedErrorForCode(code); got != want || !strings.Contains(said, part) {
		t.Fatalf("%v (%s), want %v with %q", got, said, want, part)
	}
}

func topicWith(name string, partitions int32, settings ...string) kmsg.CreateTopicsRequestTopic {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: -1}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	return topic
}

func (c *rawClient) tryCreate(topic kmsg.CreateTopicsRequestTopic) kmsg.CreateTopicsResponseTopic {
	c.t.Helper()
	return askRaw[*kmsg.CreateTopicsResponse](c, &kmsg.CreateTopicsRequest{Version: 6, Topics: []kmsg.CreateTopicsRequestTopic{topic}}).Topics[0]
}

func (c *rawClient) create(name string, partitions int32, settings ...string) {
	c.t.Helper()
	told := c.tryCreate(topicWith(name, partitions, settings...))
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, "")
}

func (c *rawClient) metadata(topics ...string) *kmsg.MetadataResponse {
	c.t.Helper()
	req := &kmsg.MetadataRequest{Version: 9, AllowAutoTopicCreation: true, IncludeTopicAuthorizedOperations: true}
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return askRaw[*kmsg.MetadataResponse](c, req)
}

func valued(values ...string) (records []kmsg.Record) {
	for _, v := range values {
		records = append(records, kmsg.Record{Value: []byte(v)})
	}
	return records
}

// batchOf returns a batch that is not idempotent.
func batchOf(records ...kmsg.Record) *kmsg.RecordBatch {
	b := &kmsg.RecordBatch{Magic: 2, LastOffsetDelta: int32(len(records) - 1), FirstTimestamp: 1000, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		NumRecords: int32(len(records))}
	for i, r := range records {
		r.OffsetDelta += int32(i)
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	return b
}

// sealed encodes a batch, with its length and checksum.
func sealed(b *kmsg.RecordBatch) []byte {
	out := b.AppendTo(nil)
	binary.BigEndian.PutUint32(out[8:], uint32(len(out)-12))
	binary.BigEndian.PutUint32(out[17:], crc32.Checksum(out[21:], crc32.MakeTable(crc32.Castagnoli)))
	return out
}

// produceRequest has one batch for each partition, from 0 on.
func produceRequest(topic string, batches ...[]byte) *kmsg.ProduceRequest {
	t := kmsg.ProduceRequestTopic{Topic: topic}
	for i, b := range batches {
		t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{Partition: int32(i), Records: b})
	}
	return &kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{t}}
}

func (c *rawClient) produce(topic string, b *kmsg.RecordBatch) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	return askRaw[*kmsg.ProduceResponse](c, produceRequest(topic, sealed(b))).Topics[0].Partitions[0]
}

// stores checks that a batch is acknowledged with an offset.
func (c *rawClient) stores(topic string, b *kmsg.RecordBatch, offset int64) {
	c.t.Helper()
	told := c.produce(topic, b)
	if wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, ""); told.BaseOffset != offset {
		c.t.Fatalf("offset %d, want %d", told.BaseOffset, offset)
	}
}

// refuses checks that a batch gets an error, and no offset.
func (c *rawClient) refuses(topic string, b *kmsg.RecordBatch, want *kerr.Error, part string) {
	c.t.Helper()
	told := c.produce(topic, b)
	if wantCode(c.t, told.ErrorCode, told.ErrorMessage, want, part); told.BaseOffset != -1 {
		c.t.Fatalf("offset %d with an error", told.BaseOffset)
	}
}

// fetchRequest has one offset for each partition, from 0 on. It does not wait.
func fetchRequest(topic string, offsets ...int64) *kmsg.FetchRequest {
	t := kmsg.FetchRequestTopic{Topic: topic}
	for i, offset := range offsets {
		t.Partitions = append(t.Partitions, kmsg.FetchRequestTopicPartition{Partition: int32(i), FetchOffset: offset, PartitionMaxBytes: 1 << 20})
	}
	return &kmsg.FetchRequest{Version: 12, ReplicaID: -1, MaxBytes: 50 << 20, Topics: []kmsg.FetchRequestTopic{t}}
}

// recordsIn decodes an answer as franz-go does. next is where that client goes on.
func recordsIn(t testing.TB, told kmsg.FetchResponseTopicPartition, from int64) (records []*kgo.Record, next int64) {
	t.Helper()
	p, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, &told, kgo.DefaultDecompressor(), nil)
	if p.Err != nil {
		t.Fatal(p.Err)
	}
	return p.Records, next
}

func (c *rawClient) tryFetch(topic string, offset int64) kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	return askRaw[*kmsg.FetchResponse](c, fetchRequest(topic, offset)).Topics[0].Partitions[0]
}

func (c *rawClient) fetch(topic string, offset int64) []*kgo.Record {
	c.t.Helper()
	records, _ := recordsIn(c.t, c.tryFetch(topic, offset), offset)
	return records
}

// holds checks the values of a topic's first partition from an offset on, separated by spaces.
func (c *rawClient) holds(topic string, offset int64, want string) {
	c.t.Helper()
	var values []string
	for _, r := range c.fetch(topic, offset) {
		values = append(values, string(r.Value))
	}
	if got := strings.Join(values, " "); got != want {
		c.t.Fatalf("%s has %q, want %q", topic, got, want)
	}
}

func (c *rawClient) offsetAt(topic string, ms int64) kmsg.ListOffsetsResponseTopicPartition {
	c.t.Helper()
	return askRaw[*kmsg.ListOffsetsResponse](c, &kmsg.ListOffsetsRequest{Version: 6, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: ms}}}}}).Topics[0].Partitions[0]
}
