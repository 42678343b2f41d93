package kafka_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestFetchLimits(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t))
	c.create("a", 3)
	value := strings.Repeat("x", 1000)
	batch := sealed(batchOf(valued(value, value, value, value)...))
	askRaw[*kmsg.ProduceResponse](c, produceRequest("a", batch, batch, batch))
	counts := func(from int64, all, each int32) (got string) {
		req := fetchRequest("a", from, from, from)
		req.MaxBytes = all
		for i := range 3 {
			req.Topics[0].Partitions[i].PartitionMaxBytes = each
		}
		for _, p := range askRaw[*kmsg.FetchResponse](c, req).Topics[0].Partitions {
			records, next := recordsIn(t, p, from)
			if got += fmt.Sprint(len(records)); next != from+int64(len(records)) || p.HighWatermark != 4 || p.LastStableOffset != 4 || p.RecordBatches == nil {
				t.Errorf("%d records from %d, and the client goes on at %d: %+v", len(records), from, next, p)
			}
		}
		return got
	}
	for i, want := range []string{"100", "010", "001", "100"} {
		if got := counts(0, 1, 1); got != want {
			t.Errorf("fetch %d of one byte has %s records, want %s", i, got, want)
		}
	}
	for _, c := range []struct {
		from      int64
		all, each int32
		want      string
	}{{0, 5500, 1 << 20, "041"}, {0, 1 << 20, 2500, "222"}, {1, 1 << 20, 1 << 20, "333"}, {4, 1 << 20, 1 << 20, "000"}} {
		if got := counts(c.from, c.all, c.each); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestFetchWaits(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1)
	p := nodetest.ReplicaOn(t, n, n.Catalog.State().Stream("a"))
	waiting := func(offset int64) (*rawClient, kmsg.Request) {
		nodetest.Eventually(t, "no fetch waits", func() bool { return p.CommitWatchers.Count.Load() == 0 })
		reader, req := dialRaw(t, n), fetchRequest("a", offset)
		req.MaxWaitMillis = 600_000
		reader.send(req)
		nodetest.Eventually(t, "the fetch waits", func() bool { return p.CommitWatchers.Count.Load() == 1 })
		return reader, req
	}
	reader, req := waiting(0)
	c.stores("a", batchOf(valued("new")...), 0)
	if records, _ := recordsIn(t, receiveRaw[*kmsg.FetchResponse](reader, req).Topics[0].Partitions[0], 0); len(records) != 1 {
		t.Fatalf("%d records", len(records))
	}
	reader, _ = waiting(1)
	_ = reader.Close()
	reader, req = waiting(1)
	askRaw[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"a"}})
	wantCode(t, receiveRaw[*kmsg.FetchResponse](reader, req).Topics[0].Partitions[0].ErrorCode, nil, kerr.UnknownTopicOrPartition, "")

	c.create("a", 1)
	p = nodetest.ReplicaOn(t, n, n.Catalog.State().Stream("a"))
	reader, req = waiting(0)
	nodetest.StopNode(t, n)
	receiveRaw[*kmsg.FetchResponse](reader, req)
	reader.ended()
}

func TestGapsAndBounds(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	start := time.Now()
	n := loneNode(t, func(c *env.Config) {
		c.Clock = func() time.Time { return start.Add(time.Duration(ahead.Load()) * time.Second) }
	})
	c := dialRaw(t, n)
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "a", Notes: streamnotes.Text("kafka.message.timestamp.type").Set(nil, "LogAppendTime")})
	for i, key := range []string{"old", "gone", "gone", "kept", "gone", "gone"} {
		ahead.Add(1)
		c.stores("a", batchOf(kmsg.Record{Key: []byte(key), Value: fmt.Append(nil, i)}), int64(i))
	}
	if _, err := nodetest.Operator(n).Erase(t.Context(), api.Erase{Stream: n.Catalog.State().Stream("a").ID, Key: []byte("gone")}); err != nil {
		t.Fatal(err)
	}
	for from, want := range []string{"[0 3]", "[3]", "[3]", "[3]", "[]", "[]", "[]"} {
		records, next := recordsIn(t, c.tryFetch("a", int64(from)), int64(from))
		offsets := []int64{}
		for _, r := range records {
			offsets = append(offsets, r.Offset)
		}
		if fmt.Sprint(offsets) != want || next != 6 {
			t.Errorf("from %d: offsets %v and then %d, want %s and then 6", from, offsets, next, want)
		}
	}

	deleteBelow := func(offset int64) kmsg.DeleteRecordsResponseTopicPartition {
		return askRaw[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "a", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}}}}}).Topics[0].Partitions[0]
	}
	wantCode(t, deleteBelow(7).ErrorCode, nil, kerr.OffsetOutOfRange, "")
	if told := deleteBelow(1); told.ErrorCode != 0 || told.LowWatermark != 1 {
		t.Fatalf("%+v", told)
	}
	for _, outside := range []int64{-5, 0, 7} {
		wantCode(t, c.tryFetch("a", outside).ErrorCode, nil, kerr.OffsetOutOfRange, "")
	}
	second := func(i int64) int64 { return start.UnixMilli() + 1000*i }
	for ms, want := range map[int64][2]int64{-2: {1, -1}, -1: {6, -1}, 0: {3, second(4)}, second(4): {3, second(4)}, second(4) + 1: {-1, -1}} {
		if told := c.offsetAt("a", ms); told.ErrorCode != 0 || [2]int64{told.Offset, told.Timestamp} != want {
			t.Errorf("at %d: %+v, want %v", ms, told, want)
		}
	}
}

func TestDamageIsAnError(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := nodetest.StartNode(t, dir, withDoor)
	c := dialRaw(t, n)
	c.create("a", 1)
	for i, value := range []string{"first", "damaged", "last"} {
		c.stores("a", batchOf(valued(value)...), int64(i))
	}
	p := nodetest.ReplicaOn(t, n, n.Catalog.State().Stream("a"))
	nodetest.StopNode(t, n)
	nodetest.Harm(t, n, p, "damaged")
	n = nodetest.StartNode(t, dir, withDoor)
	c = dialRaw(t, n)
	if records, next := recordsIn(t, c.tryFetch("a", 0), 0); len(records) != 1 || next != 1 {
		t.Fatalf("%d records, and the client goes on at %d", len(records), next)
	}
	for version, want := range map[int16]*kerr.Error{5: kerr.NotLeaderForPartition, 6: kerr.KafkaStorageError} {
		req := fetchRequest("a", 1)
		req.Version = version
		wantCode(t, askRaw[*kmsg.FetchResponse](c, req).Topics[0].Partitions[0].ErrorCode, nil, want, "")
	}
	c.holds("a", 2, "last")
	var reasons []string
	for _, f := range n.Failures.Recent() {
		if f.Code == kerr.KafkaStorageError.Message {
			reasons = append(reasons, f.Reason)
		}
	}
	if len(reasons) != 1 || reasons[0] != "DATA_LOSS" {
		t.Errorf("the refusals count as %v, want DATA_LOSS", reasons)
	}
}
