package kafka_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	"github.com/tidewire/tidewire/proto/wire"
)

// readsAll checks that a topic has these values from an offset on.
func (c *rawClient) readsAll(topic string, from int, want []string) {
	c.t.Helper()
	for at := 0; at < len(want); {
		for _, r := range c.fetch(topic, int64(from+at)) {
			if at < len(want) && (string(r.Value) != want[at] || r.Offset != int64(from+at)) {
				c.t.Fatalf("offset %d has %d bytes, want offset %d with %d", r.Offset, len(r.Value), from+at, len(want[at]))
			}
			at++
		}
	}
}

func TestLargeRecords(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	const limit = 3 << 20
	c.create("a", 1, fmt.Sprint("max.message.bytes=", limit))
	largest := strings.Repeat("x", limit)
	c.stores("a", batchOf(valued(largest)...), 0)
	mixed := []string{"before", largest, "between", largest[1:], "after"}
	c.stores("a", packed(t, kgo.CodecSnappy, batchOf(valued(mixed...)...)), 1)
	c.refuses("a", batchOf(valued(largest+largest)...), kerr.MessageTooLarge, "max.message.bytes (max_record_bytes) of topic a is 3145728")
	c.refuses("a", packed(t, kgo.CodecGzip, batchOf(valued("small", largest+"x")...)), kerr.MessageTooLarge, "max_record_bytes")
	c.readsAll("a", 0, append([]string{largest}, mixed...))
	if end := c.offsetAt("a", -1).Offset; end != 6 {
		t.Errorf("the topic has %d records, want 6", end)
	}
	nodetest.Eventually(t, "no large record keeps memory", func() bool { return n.Memory.LargeIn.Used()+n.Memory.LargeTransit.Used() == 0 })

	c.setConfig("a", "max.message.bytes", "200")
	c.refuses("a", batchOf(valued(largest[:201])...), kerr.MessageTooLarge, "is 200")
	c.stores("a", batchOf(valued(largest[:200], largest[:200])...), 6)
	c.readsAll("a", 0, []string{largest})
}

// Kafka limits a batch by its compressed size. Each answer has the offset at which the whole batch follows.
func TestBatchesThatUnpackToManyParts(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	dialRaw(t, n).create("a", 1)
	var producers sync.WaitGroup
	for who, codec := range []kgo.CompressionCodecType{kgo.CodecGzip, kgo.CodecSnappy, javaFraming, kgo.CodecLz4, kgo.CodecZstd} {
		c, values := dialRaw(t, n), slices.Repeat([]string{strings.Repeat(fmt.Sprint(who), 30<<10)}, 80)
		b := packed(t, codec, batchOf(valued(values...)...))
		b.ProducerID, b.ProducerEpoch, b.FirstSequence = c.newProducer(), 0, 0
		producers.Go(func() {
			told, again := c.produce("a", b), c.produce("a", b)
			if told.ErrorCode != 0 || told.BaseOffset%80 != 0 || again.BaseOffset != told.BaseOffset {
				t.Errorf("codec %d: got %+v, and then %+v", codec, told, again)
				return
			}
			c.readsAll("a", int(told.BaseOffset), values)
		})
	}
	producers.Wait()
	c := dialRaw(t, n)
	c.stores("a", packed(t, kgo.CodecZstd, batchOf(make([]kmsg.Record, 1<<16+1)...)), 5*80)
	tooMany := slices.Repeat([]string{strings.Repeat("x", 1<<19)}, 65)
	c.refuses("a", packed(t, kgo.CodecZstd, batchOf(valued(tooMany...)...)), kerr.MessageTooLarge, "32 MiB")
}

func TestMaxMessageBytesSetsTheLimit(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	has := func(limit wire.RecordLimit, readsBack string) {
		t.Helper()
		if got := n.Catalog.State().Stream("a").RecordLimit; got != limit {
			t.Errorf("the limit is %d, want %d", got, limit)
		}
		c.describes(kmsg.ConfigResourceTypeTopic, "a", "max.message.bytes="+readsBack)
	}
	noted := streamnotes.KafkaChanges(kafkatopic.Settings{kafkatopic.MaxMessageBytes: "8000000"}, nil) // as version 0.2.0 stores it
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "a", Notes: noted})
	c.setConfig("a", "retention.ms", "1000000")
	has(0, "1048576")
	whyHas(t, n, "topic-config-unmet", "set it again")
	c.setConfig("a", "max.message.bytes", "8000000")
	has(8_000_000, "8000000")
	whyHas(t, n, "topic-config-unmet")
	c.setConfig("a", "max.message.bytes", "1048588")
	has(0, "1048588")
	c.setConfig("a", "max.message.bytes", "2147483647")
	has(wire.MaxRecord, "16777216")
	c.replaceConfigs("a")
	has(0, "1048576")
}
