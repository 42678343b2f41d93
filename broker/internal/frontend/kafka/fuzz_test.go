package kafka_test

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// fuzzedNode has the topic a. The node turns a panic into a line of its log, so check looks there.
func fuzzedNode(f *testing.F) (n *node.Node, check func(*testing.T)) {
	core, logs := observer.New(zap.ErrorLevel)
	n = nodetest.StartNode(f, f.TempDir(), withDoor, func(c *env.Config) { c.Logger = zap.New(core) })
	dialRaw(f, n).create("a", 1)
	return n, func(t *testing.T) {
		for _, line := range logs.TakeAll() {
			if line.Level == zap.ErrorLevel { // the audit log has a higher level
				t.Errorf("%s: %v", line.Message, line.ContextMap())
			}
		}
	}
}

// FuzzRequests sends any bytes to a node. It must end the connection after the client has, and never panic.
func FuzzRequests(f *testing.F) {
	old := produceRequest("a", sealed(batchOf(valued("x")...)))
	old.Version = 3
	for _, req := range []kmsg.Request{old, produceRequest("a", sealed(batchOf(valued("x")...)), nil), fetchRequest("a", 0), &kmsg.MetadataRequest{Version: 9},
		&kmsg.ListOffsetsRequest{Version: 1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "a", Partitions: make([]kmsg.ListOffsetsRequestTopicPartition, 1)}}},
		&kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"}, &kmsg.ApiVersionsRequest{Version: 4},
		&kmsg.OffsetCommitRequest{Version: 8, Group: "h", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "a", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 2)}}},
		&kmsg.OffsetFetchRequest{Version: 7, Group: "h"}, &kmsg.DescribeGroupsRequest{Groups: []string{"g", "h"}}, &kmsg.DeleteGroupsRequest{Groups: []string{"h"}},
		&kmsg.SyncGroupRequest{Version: 5, Group: "g"}, &kmsg.LeaveGroupRequest{Version: 4, Group: "g", Members: make([]kmsg.LeaveGroupRequestMember, 1)},
		&kmsg.JoinGroupRequest{Group: "g", ProtocolType: "consumer", SessionTimeoutMillis: 1000,
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"a"}}).AppendTo(nil)}}},
		&kmsg.JoinGroupRequest{Version: 5, Group: "g", ProtocolType: "consumer", SessionTimeoutMillis: 6000, Protocols: make([]kmsg.JoinGroupRequestProtocol, 1)}} {
		f.Add(encodeRequest(req))
	}
	n, check := fuzzedNode(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		c := dialRaw(t, n)
		c.send(&kmsg.ApiVersionsRequest{})
		c.frame()
		_, _ = c.Write(b)
		_ = c.Conn.(*net.TCPConn).CloseWrite()
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the node holds the connection")
		}
		check(t)
	})
}

// FuzzBatch produces any records under a valid header. A batch that the node takes must come back with as many records.
func FuzzBatch(f *testing.F) {
	records := []kmsg.Record{{Key: []byte{}, Headers: []kmsg.Header{{Key: "h"}}}, {Value: []byte("v"), TimestampDelta64: -9}}
	f.Add(byte(0), uint8(2), batchOf(records...).Records)
	for _, codec := range []kgo.CompressionCodecType{kgo.CodecGzip, kgo.CodecSnappy, javaFraming, kgo.CodecLz4, kgo.CodecZstd} {
		b := packed(f, codec, batchOf(records...))
		f.Add(byte(b.Attributes), uint8(2), b.Records)
	}
	n, check := fuzzedNode(f)
	socket := dialRaw(f, n).Conn
	f.Fuzz(func(t *testing.T, attributes byte, count uint8, records []byte) {
		_ = socket.SetDeadline(time.Now().Add(nodetest.Patience))
		c, b := &rawClient{t, socket}, batchOf(make([]kmsg.Record, count)...)
		b.Attributes, b.Records = int16(attributes), records
		if told := c.produce("a", b); told.ErrorCode == 0 && len(c.fetch("a", told.BaseOffset)) != int(count) {
			t.Error("the records do not come back")
		}
		check(t)
	})
}
