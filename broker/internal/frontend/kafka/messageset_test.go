package kafka_test

import (
	"encoding/binary"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// sealedMessage fills in the length and the checksum of a message.
func sealedMessage(b []byte) []byte {
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	binary.BigEndian.PutUint32(b[12:], crc32.ChecksumIEEE(b[16:]))
	return b
}

func messageOf(magic, attributes int8, key, value []byte) []byte {
	if magic == 0 {
		return sealedMessage((&kmsg.MessageV0{Attributes: attributes, Key: key, Value: value}).AppendTo(nil))
	}
	return sealedMessage((&kmsg.MessageV1{Magic: 1, Attributes: attributes, Timestamp: 1000, Key: key, Value: value}).AppendTo(nil))
}

func wrapped(t testing.TB, magic int8, codec kgo.CompressionCodecType, set []byte) []byte {
	b := packed(t, codec, &kmsg.RecordBatch{Records: set})
	return messageOf(magic, int8(b.Attributes), nil, b.Records)
}

func (c *rawClient) produceMessages(version int16, set []byte) kmsg.ProduceResponseTopicPartition {
	req := produceRequest("a", set)
	req.Version = version
	return askRaw[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0]
}

func TestMessageSets(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	want := [][]byte{[]byte("k"), []byte("v"), nil, {}, {}, nil} // keys and values
	for produce, codec := range []kgo.CompressionCodecType{kgo.CodecGzip, javaFraming, kgo.CodecLz4} {
		magic := int8(produce / 2)
		inner := slices.Concat(messageOf(magic, 0, want[0], want[1]), messageOf(magic, 0, want[2], want[3]))
		told := c.produceMessages(int16(produce), slices.Concat(wrapped(t, magic, codec, inner), messageOf(magic, 0, want[4], want[5])))
		wantCode(t, told.ErrorCode, nil, nil, "")
		for req := fetchRequest("a", told.BaseOffset); req.Version >= 0; req.Version-- {
			records, next := recordsIn(t, askRaw[*kmsg.FetchResponse](c, req).Topics[0].Partitions[0], told.BaseOffset)
			var got [][]byte
			for _, r := range records {
				if got = append(got, r.Key, r.Value); (r.Timestamp.UnixMilli() == 1000) != (magic == 1 && req.Version >= 2) {
					t.Errorf("Produce %d, Fetch %d: the time is %v", produce, req.Version, r.Timestamp)
				}
			}
			if !reflect.DeepEqual(got, want) || next != int64(3*produce+3) {
				t.Errorf("Produce %d, Fetch %d: %#v, and then offset %d", produce, req.Version, got, next)
			}
		}
	}
}

func TestBadMessageSetsStoreNothing(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 1)
	good := messageOf(1, 0, nil, []byte("v"))
	gzipped := func(set []byte) []byte { return wrapped(t, 1, kgo.CodecGzip, set) }
	refuses := func(want *kerr.Error, messages ...[]byte) {
		t.Helper()
		wantCode(t, c.produceMessages(2, slices.Concat(messages...)).ErrorCode, nil, want, "")
	}
	large := gzipped(messageOf(1, 0, nil, make([]byte, 600_000)))
	refuses(kerr.InvalidRecord)
	refuses(kerr.InvalidRecord, good, good[:len(good)-1])
	refuses(kerr.InvalidRecord, good, gzipped(nil))
	refuses(kerr.InvalidRecord, good, gzipped(gzipped(good)))
	refuses(kerr.CorruptMessage, good, good[:len(good)-1], []byte("w"))
	refuses(kerr.MessageTooLarge, slices.Repeat(large, (32<<20)/600_000+1))
	c.holds("a", 0, "")
}

// FuzzMessageSet produces any message with a valid checksum, and any bytes after it. What the node takes must come back.
func FuzzMessageSet(f *testing.F) {
	plain := messageOf(0, 0, []byte("k"), nil)
	f.Add(plain[16:], plain)
	f.Add(wrapped(f, 1, kgo.CodecSnappy, plain)[16:], []byte{})
	n, check := fuzzedNode(f)
	socket := dialRaw(f, n).Conn
	f.Fuzz(func(t *testing.T, message, rest []byte) {
		_ = socket.SetDeadline(time.Now().Add(nodetest.Patience))
		c, set := &rawClient{t, socket}, append(sealedMessage(append(make([]byte, 16), message...)), rest...)
		if told := c.produceMessages(2, set); told.ErrorCode == 0 && len(c.fetch("a", told.BaseOffset)) == 0 {
			t.Error("the records do not come back")
		}
		check(t)
	})
}
