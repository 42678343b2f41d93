package kafka_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// javaFraming stands for snappy as Java's library frames it.
const javaFraming kgo.CompressionCodecType = 100

func packed(t testing.TB, codec kgo.CompressionCodecType, b *kmsg.RecordBatch) *kmsg.RecordBatch {
	t.Helper()
	pack := func(codec kgo.CompressionCodecType, raw []byte) []byte {
		c, err := kgo.DefaultCompressor(map[kgo.CompressionCodecType]kgo.CompressionCodec{kgo.CodecGzip: kgo.GzipCompression(),
			kgo.CodecSnappy: kgo.SnappyCompression(), kgo.CodecLz4: kgo.Lz4Compression(), kgo.CodecZstd: kgo.ZstdCompression()}[codec])
		if err != nil {
			t.Fatal(err)
		}
		out, _ := c.Compress(new(bytes.Buffer), raw)
		return out
	}
	if codec != javaFraming {
		b.Attributes, b.Records = int16(codec), pack(codec, b.Records)
		return b
	}
	out := []byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01")
	for raw := range slices.Chunk(b.Records, 32<<10) {
		block := pack(kgo.CodecSnappy, raw)
		out = append(binary.BigEndian.AppendUint32(out, uint32(len(block))), block...)
	}
	b.Attributes, b.Records = int16(kgo.CodecSnappy), out
	return b
}

func TestCompressions(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	long := strings.Repeat("x", 100<<10)
	for _, codec := range []kgo.CompressionCodecType{kgo.CodecGzip, kgo.CodecSnappy, javaFraming, kgo.CodecLz4, kgo.CodecZstd} {
		topic := fmt.Sprint("codec", codec)
		c.create(topic, 1)
		c.refuses(topic, packed(t, codec, batchOf(valued(strings.Repeat("x", 3<<20))...)), kerr.MessageTooLarge, "max_record_bytes")
		cut := packed(t, codec, batchOf(valued("a", long)...))
		cut.Records = cut.Records[:len(cut.Records)/2]
		c.refuses(topic, cut, kerr.InvalidRecord, "")
		c.stores(topic, packed(t, codec, batchOf(valued("a", long)...)), 0)
		c.holds(topic, 0, "a "+long)
		if size := nodetest.ReplicaOn(t, n, n.Catalog.State().Stream(topic)).Bytes(); size > 10<<10 {
			t.Errorf("%s takes %d bytes, so it is not compressed", topic, size)
		}
	}
}

func TestRecordsComeBackAsTheyWere(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	st := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	c := dialRaw(t, n)
	sent := []kmsg.Record{
		{Key: []byte("k"), Value: []byte("plain"), TimestampDelta64: 5},
		{Key: []byte("k"), TimestampDelta64: -300},
		{Key: []byte{}, Value: []byte{}, Headers: []kmsg.Header{{Key: "null"}, {Key: "empty", Value: []byte{}}, {Key: "null"}}},
		{Value: []byte("eu"), Headers: []kmsg.Header{{Key: "Tidewire-Record-Subject", Value: []byte("orders.eu")}}},
	}
	c.stores("orders", batchOf(sent...), 0)
	records := c.fetch("orders", 0)
	for i, want := range sent {
		r := records[i]
		got := kmsg.Record{Key: r.Key, Value: r.Value, TimestampDelta64: r.Timestamp.UnixMilli() - 1000}
		for _, h := range r.Headers {
			got.Headers = append(got.Headers, kmsg.Header(h))
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("record %d is %#v, want %#v", i, got, want)
		}
	}
	if r, err := nodetest.ReplicaOn(t, n, st).Record(3, 0); err != nil || string(r.Subject) != "orders.eu" || r.HeaderCount() != 0 {
		t.Errorf("native readers get %+v, %v", r, err)
	}

	// A program may pass a record on with the headers that it has fetched.
	c.create("retries", 1)
	c.stores("retries", batchOf(sent[3], sent[3]), 0)
	if got := c.fetch("retries", 0); len(got) != 2 || len(got[1].Headers) != 0 {
		t.Errorf("%+v", got)
	}
}

func TestRefusedBatches(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 2)
	c.create("keys", 1, "cleanup.policy=compact")
	changed := func(change func(*kmsg.RecordBatch)) *kmsg.RecordBatch {
		b := batchOf(valued("x", "y")...)
		change(b)
		return b
	}
	withHeader := func(name, value string) *kmsg.RecordBatch {
		return batchOf(kmsg.Record{}, kmsg.Record{Headers: []kmsg.Header{{Key: name, Value: []byte(value)}}})
	}
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.Magic = 1 }), kerr.UnsupportedVersion, "before Kafka 0.11")
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.Attributes = 0x10 }), kerr.TransactionalIDAuthorizationFailed, "no transactions")
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.Attributes = 5 }), kerr.UnsupportedCompressionType, "")
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 3, 2 }), kerr.InvalidRecord, "do not match")
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 1, 0 }), kerr.InvalidRecord, "do not match")
	c.refuses("a", changed(func(b *kmsg.RecordBatch) { b.ProducerID, b.ProducerEpoch, b.FirstSequence = 1<<40, 0, 0 }), kerr.UnknownProducerID, "")
	c.refuses("a", batchOf(kmsg.Record{}, kmsg.Record{OffsetDelta: 1}), kerr.InvalidRecord, "do not match")
	c.refuses("a", batchOf(valued(strings.Repeat("x", 2<<20))...), kerr.MessageTooLarge, "smaller records or batches")
	c.refuses("a", withHeader("Tidewire-Record-Subject", "a.b"), kerr.InvalidRecord, "Run: tidewire stream edit a --add-subject a.b")
	c.refuses("a", withHeader("Tidewire-Record-Subject", "a b"), kerr.InvalidRecord, "Record 1")
	c.refuses("a", withHeader("", "v"), kerr.InvalidRecord, "header name")
	c.refuses("a", withHeader("Tidewire-Kafka", "key"), kerr.InvalidRecord, "another name")
	c.refuses("keys", batchOf(valued("x")...), kerr.InvalidRecord, "needs a key")
	c.refuses("missing", batchOf(valued("x")...), kerr.UnknownTopicOrPartition, "")
	c.refuses("a..b", batchOf(valued("x")...), kerr.InvalidTopicException, "1 to 128 characters")

	// Each partition of a request has its own outcome.
	good := sealed(batchOf(valued("good")...))
	flipped := bytes.Clone(good)
	flipped[len(flipped)-2] ^= 1
	told := askRaw[*kmsg.ProduceResponse](c, produceRequest("a", flipped, good, good)).Topics[0].Partitions
	for i, want := range []*kerr.Error{kerr.CorruptMessage, nil, kerr.UnknownTopicOrPartition} {
		wantCode(t, told[i].ErrorCode, nil, want, "")
	}
	old := produceRequest("a", good)
	old.Version = 2
	wantCode(t, askRaw[*kmsg.ProduceResponse](c, old).Topics[0].Partitions[0].ErrorCode, nil, kerr.UnsupportedVersion, "")
	c.holds("a", 0, "")
}

func TestFullBatchOfDeletions(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1, "cleanup.policy=compact")
	records := make([]kmsg.Record, 60_000)
	for i := range records {
		records[i].Key = fmt.Appendf(nil, "%07d", i)
	}
	b := batchOf(records...)
	b.ProducerID, b.ProducerEpoch, b.FirstSequence = c.newProducer(), 0, 0
	if len(b.Records) > 1_000_000 {
		t.Fatalf("no client sends %d bytes", len(b.Records))
	}
	c.stores("a", b, 0)
	c.stores("a", b, 0)
	if end := c.offsetAt("a", -1).Offset; end != 60_000 {
		t.Fatalf("%d records", end)
	}
	for at := 0; at < len(records); {
		for _, r := range c.fetch("a", int64(at)) {
			if !bytes.Equal(r.Key, records[at].Key) || r.Value != nil || r.Offset != int64(at) {
				t.Fatalf("record %d is %+v", at, r)
			}
			at++
		}
	}

	// If its last record is refused, nothing of it is stored.
	records[len(records)-1].Headers = []kmsg.Header{{Key: "Tidewire-Record-Subject", Value: []byte("b")}}
	c.refuses("a", batchOf(records...), kerr.InvalidRecord, "does not capture")
	c.stores("a", batchOf(records[0]), 60_000)
}

func TestPartitionOnNodeThatIsDown(t *testing.T) {
	t.Parallel()
	nodes := nodetest.StartCluster(t, 3, withDoor)
	st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "a", Partitions: 3, Replicas: 1})
	lost := slices.IndexFunc(st.Partitions, func(p catalog.Partition) bool { return p.Nodes[0] == nodes[2].Identity.Node })
	nodes[2].Abort()
	nodetest.Eventually(t, "the partition has no leader", func() bool {
		told := dialRaw(t, nodes[0]).metadata("a")
		p := told.Topics[0].Partitions[lost]
		return len(told.Brokers) == 2 && p.Leader == -1 && p.ErrorCode == kerr.LeaderNotAvailable.Code && len(p.OfflineReplicas) == 1
	})
}

// numbered returns a batch of an idempotent producer.
func numbered(id int64, epoch int16, sequence int32, values ...string) *kmsg.RecordBatch {
	b := batchOf(valued(values...)...)
	b.ProducerID, b.ProducerEpoch, b.FirstSequence = id, epoch, sequence
	return b
}

func (c *rawClient) newProducer() int64 {
	c.t.Helper()
	told := askRaw[*kmsg.InitProducerIDResponse](c, &kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1})
	wantCode(c.t, told.ErrorCode, nil, nil, "")
	return told.ProducerID
}

func TestIdempotentProducer(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	id := c.newProducer()
	c.refuses("a", numbered(id, 0, 1, "early"), kerr.OutOfOrderSequenceNumber, "")
	c.stores("a", numbered(id, 0, 0, "a", "b"), 0)
	c.stores("a", numbered(id, 0, 2, "c"), 2)
	again := numbered(id, 0, 0, "a", "b")
	again.FirstTimestamp++
	c.stores("a", again, 0)
	c.refuses("a", numbered(id, 0, 4, "gap"), kerr.OutOfOrderSequenceNumber, "")
	c.stores("a", numbered(id, 1, 0, "d"), 3)
	c.refuses("a", numbered(id, 0, 3, "fenced"), kerr.InvalidProducerEpoch, "")
	c.holds("a", 0, "a b c d")

	told := askRaw[*kmsg.InitProducerIDResponse](c, &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: new("t")})
	wantCode(t, told.ErrorCode, nil, kerr.TransactionalIDAuthorizationFailed, "")
}

func TestRequestsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	all := []kmsg.Request{&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topicWith("a", 1)}}}
	for i := range 20 {
		all = append(all, produceRequest("a", sealed(batchOf(valued(fmt.Sprint(i))...))))
	}
	c.send(append(all, fetchRequest("a", 19))...)
	c.frame()
	for i, req := range all[1:] {
		if told := receiveRaw[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0]; told.BaseOffset != int64(i) {
			t.Fatalf("answer %d: %+v", i, told)
		}
	}
	if records, _ := recordsIn(t, receiveRaw[*kmsg.FetchResponse](c, fetchRequest("a")).Topics[0].Partitions[0], 19); len(records) != 1 {
		t.Fatalf("%d records", len(records))
	}

	// With acks=0, the only answer is the end of the connection after an error.
	quiet := func(topic, value string) kmsg.Request {
		req := produceRequest(topic, sealed(batchOf(valued(value)...)))
		req.Acks = 0
		return req
	}
	c.send(quiet("a", "quiet"))
	c.holds("a", 20, "quiet")
	c.send(quiet("missing", "x"))
	c.ended()
	gone := dialRaw(t, n)
	gone.send(quiet("a", "sent"), quiet("a", "and gone"))
	_ = gone.Close()
	c = dialRaw(t, n)
	nodetest.Eventually(t, "the records of a client that has gone are stored", func() bool { return len(c.fetch("a", 21)) == 2 })
}

func TestFullDisk(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1)
	c.stores("a", batchOf(valued("before")...), 0)
	nodetest.FillDisk(t, n)
	c.refuses("a", batchOf(valued("x")...), kerr.KafkaStorageError, "nothing is stored")
	for version, want := range map[int16]*kerr.Error{3: kerr.NotLeaderForPartition, 4: kerr.KafkaStorageError} {
		req := produceRequest("a", sealed(batchOf(valued("x")...)))
		req.Version = version
		wantCode(t, askRaw[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0].ErrorCode, nil, want, "")
	}
	c.holds("a", 0, "before")
}

func TestLeaderWithoutMajority(t *testing.T) {
	t.Parallel()
	nodes := nodetest.StartCluster(t, 3, withDoor)
	dialRaw(t, nodes[1]).create("a", 1)
	leader := nodetest.LeaderOf(t, nodes, nodes[0].Catalog.State().Stream("a"))
	c := dialRaw(t, leader)
	id := c.newProducer()
	c.stores("a", numbered(id, 0, 0, "first"), 0)
	for _, n := range nodes {
		if n == leader {
			continue
		}
		follower := dialRaw(t, n)
		nodetest.Eventually(t, "the follower names the leader", func() bool {
			return follower.metadata("a").Topics[0].Partitions[0].Leader == int32(leader.Identity.Node)
		})
		follower.refuses("a", numbered(id, 0, 1, "x"), kerr.NotLeaderForPartition, "")
		follower.holds("a", 1, "") // it confirms, if it does not know this offset yet
		follower.holds("a", 0, "first")
		n.Abort()
	}

	// The batch may be in the leader's log, unless it has stepped down first. It never says that a gap or an offset is wrong: it cannot know.
	before := nodetest.ReplicaOn(t, leader, leader.Catalog.State().Stream("a"))
	told := c.produce("a", numbered(id, 0, 1, "unsure"))
	if written := before.State().End > 1; written || told.ErrorCode != kerr.NotLeaderForPartition.Code {
		wantCode(t, told.ErrorCode, nil, kerr.RequestTimedOut, "")
	}
	c.refuses("a", numbered(id, 0, 9, "gap"), kerr.NotLeaderForPartition, "")
	others := []*rawClient{dialRaw(t, leader), dialRaw(t, leader)} // at once, as each waits for a confirmation
	others[0].send(fetchRequest("a", 50))
	others[1].send(produceRequest("unknown", sealed(batchOf(valued("x")...))))
	wantCode(t, c.offsetAt("a", -1).ErrorCode, nil, kerr.NotLeaderForPartition, "")
	wantCode(t, receiveRaw[*kmsg.FetchResponse](others[0], fetchRequest("a")).Topics[0].Partitions[0].ErrorCode, nil, kerr.NotLeaderForPartition, "")
	wantCode(t, receiveRaw[*kmsg.ProduceResponse](others[1], produceRequest("a")).Topics[0].Partitions[0].ErrorCode, nil, kerr.NotLeaderForPartition, "")

	nodetest.Eventually(t, "the node is cut off", leader.CutOff)
	wantCode(t, c.metadata("a").Topics[0].Partitions[0].ErrorCode, nil, kerr.LeaderNotAvailable, "")
	c.ended()
}

func TestTimestampInMicrosecondsIsRefused(t *testing.T) {
	t.Parallel()
	c, b := dialRaw(t, loneNode(t)), batchOf(valued("a")...)
	c.create("orders", 1)
	b.FirstTimestamp = 1_700_000_000_000_000
	c.refuses("orders", b, kerr.InvalidTimestamp, "outside the years 1 to 9999")
}

// A refusal would lose the record with acks=0, and make an older sarama send its batches out of order.
func TestFirstRecordWithATTLNeedsNoRetry(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	c.stores("a", batchOf(kmsg.Record{Headers: []kmsg.Header{{Key: "Tidewire-TTL", Value: []byte("3600000")}}}), 0)
}
