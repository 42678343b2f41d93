package kafka_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/timeindex"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// timeline has the timestamp of each offset of the topic "orders"; -1 if readers do not get the record.
type timeline []int64

// fillTimeline produces 12 MB with timestamps that rise only roughly. Every third record has the key "gone".
func fillTimeline(c *rawClient) (times timeline) {
	r, value := rand.New(rand.NewPCG(1, 2)), make([]byte, 20_000)
	for range 60 {
		var records []kmsg.Record
		for range 10 {
			delta := 10*int64(len(times)) + r.Int64N(400)
			key := []string{"gone", "a", "b"}[len(times)%3]
			records, times = append(records, kmsg.Record{TimestampDelta64: delta, Key: []byte(key), Value: value}), append(times, 1000+delta)
		}
		c.stores("orders", batchOf(records...), int64(len(times)-10))
	}
	return times
}

// check compares seeks with a search of all timestamps, and limits how much each may read. The latest time comes first.
func (times timeline) check(t *testing.T, n *node.Node, st *catalog.Stream) {
	t.Helper()
	c, scanned := dialRaw(t, n), &nodetest.ReplicaOn(t, n, st).Times.Scanned
	for ms := slices.Max(times) + 193; ms > 0; ms -= 193 {
		offset, stamp := slices.IndexFunc(times, func(has int64) bool { return has >= ms }), int64(-1)
		if offset >= 0 {
			stamp = times[offset]
		}
		before := scanned.Load()
		if got := c.offsetAt("orders", ms); got.ErrorCode != 0 || got.Offset != int64(offset) || got.Timestamp != stamp {
			t.Fatalf("time %d: %+v, want offset %d with time %d", ms, got, offset, stamp)
		}
		if read := scanned.Load() - before; read > 5*timeindex.SpanBytes {
			t.Fatalf("time %d: %d bytes were read", ms, read)
		}
	}
}

func awaitIndex(t *testing.T, n *node.Node, st *catalog.Stream, records int) {
	p := nodetest.ReplicaOn(t, n, st)
	nodetest.Eventually(t, "the records are indexed", func() bool { return p.High() == uint64(records) && p.IndexTimestamps() == nil })
}

func TestSeekByTimestamp(t *testing.T) {
	dir := t.TempDir()
	n := nodetest.StartNode(t, dir, withDoor)
	st := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	times := fillTimeline(dialRaw(t, n))
	awaitIndex(t, n, st, len(times))
	times.check(t, n, st)

	nodetest.StopNode(t, n)
	n = nodetest.StartNode(t, dir, withDoor)
	times.check(t, n, st)

	if err := nodetest.ReplicaOn(t, n, st).NoteExpiry(); err != nil {
		t.Fatal(err)
	}
	c, ttl := dialRaw(t, n), []kmsg.Header{{Key: wire.TTLHeader, Value: []byte("1")}}
	c.stores("orders", batchOf(kmsg.Record{TimestampDelta64: 1e6, Headers: ttl}), 600)
	nodetest.Eventually(t, "the record expires", func() bool { return len(c.fetch("orders", 600)) == 0 })
	if _, err := nodetest.Operator(n).Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Key: []byte("gone")}); err != nil {
		t.Fatal(err)
	}
	nodetest.DeleteBelow(t, n, st.ID, 125)
	for i := range times {
		if i%3 == 0 || i < 125 {
			times[i] = -1
		}
	}
	times.check(t, n, st)
	nodetest.Erased(t, st.ID, n)
	times.check(t, n, st)
}

func TestSeekByTimestampAfterCompaction(t *testing.T) {
	n := loneNode(t)
	st, c := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders", KeepLatest: 1}), dialRaw(t, n)
	times, p := fillTimeline(c), nodetest.ReplicaOn(t, n, st)
	awaitIndex(t, n, st, len(times))
	nodetest.Eventually(t, "the replaced records are removed", func() bool {
		_, _ = p.Raft.SettleBelow(p.Raft.HighWatermark(), true)
		n.Jobs.CompactOnce(p)
		return slices.Equal(c.offsets("orders"), []int64{597, 598, 599})
	})
	copy(times, slices.Repeat(timeline{-1}, 597))
	times.check(t, n, st)
}

func TestSeekByTimestampAtANewLeader(t *testing.T) {
	nodes := nodetest.StartCluster(t, 3, withDoor)
	st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Replicas: 3})
	old := nodetest.LeaderOf(t, nodes, st)
	times := fillTimeline(dialRaw(t, old))
	for _, n := range nodes {
		awaitIndex(t, n, st, len(times))
	}
	nodetest.StopNode(t, old)
	rest := slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == old })
	times.check(t, nodetest.LeaderOf(t, rest, st), st)
}

func TestSeekByTimestampInObjectStorage(t *testing.T) {
	dir, tiers := t.TempDir(), nodetest.Tiers(t.TempDir())
	n := nodetest.StartNode(t, dir, withDoor, tiers)
	st := nodetest.TieredStream(t, n)
	times := fillTimeline(dialRaw(t, n))
	nodetest.AwaitMoved(t, []*node.Node{n}, st)
	times.check(t, n, st)

	if err := nodetest.ReplicaOn(t, n, st).Raft.Log().SaveLogHints(nil); err != nil { // a new replica has no index
		t.Fatal(err)
	}
	nodetest.StopNode(t, n)
	n = nodetest.StartNode(t, dir, withDoor, tiers)
	got := dialRaw(t, n).offsetAt("orders", 1e6)
	if read := n.Replicas.Tiering.Measure().ReadBytes; got.ErrorCode != 0 || got.Offset != -1 || read > 0 {
		t.Fatalf("%+v after %d bytes from object storage", got, read)
	}
}

// stopsAtLoss checks seeks in a topic that has lost the record between those with the timestamps 1000 and 1002.
func stopsAtLoss(t *testing.T, n *node.Node) {
	t.Helper()
	c := dialRaw(t, n)
	if got := c.offsetAt("orders", 1000); got.ErrorCode != 0 || got.Offset != 0 {
		t.Fatalf("before the loss: %+v", got)
	}
	wantCode(t, c.offsetAt("orders", 1001).ErrorCode, nil, kerr.KafkaStorageError, "")
	nodetest.Eventually(t, "a seek passes the dismissed loss", func() bool {
		p := n.Catalog.State().Stream("orders").Partitions[0]
		return n.Catalog.DismissLosses(t.Context(), p.Group, p.Losses) == nil && c.offsetAt("orders", 1001).Offset == 2
	})
}

func TestSeekStopsAtCorruptRecords(t *testing.T) {
	dir := t.TempDir()
	n := nodetest.StartNode(t, dir, withDoor)
	st, c := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders"}), dialRaw(t, n)
	for i, value := range []string{"first", "corrupt", "last"} {
		c.stores("orders", batchOf(kmsg.Record{TimestampDelta64: int64(i), Value: []byte(value)}), int64(i))
	}
	p := nodetest.ReplicaOn(t, n, st)
	nodetest.StopNode(t, n)
	nodetest.Harm(t, n, p, "corrupt")
	stopsAtLoss(t, nodetest.StartNode(t, dir, withDoor))
}

func TestSeekStopsAtSkippedOffsets(t *testing.T) {
	n := loneNode(t)
	st := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders", Restoring: true})
	r := api.Restore{Stream: st.ID, LostStart: 1, LostEnd: 2}
	for _, offset := range []uint64{0, 2} {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		if err := b.Append("orders", nil, nil, nil, 1000+int64(offset)); err != nil {
			t.Fatal(err)
		}
		r.Runs = (&wire.Run{Base: offset, Epoch: 1, Time: 1000, Batches: b.Finish(0, false)}).AppendTo(r.Runs)
	}
	if _, err := nodetest.Operator(n).Restore(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	wantCode(t, dialRaw(t, n).offsetAt("orders", 2000).ErrorCode, nil, kerr.KafkaStorageError, "")
	stopsAtLoss(t, n)
}

func TestLogAppendTimeNeedsNoIndex(t *testing.T) {
	const note streamnotes.Text = "kafka.message.timestamp.type"
	n := loneNode(t)
	st := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders", Notes: note.Set(nil, "LogAppendTime")})
	c, p := dialRaw(t, n), nodetest.ReplicaOn(t, n, st)
	c.stores("orders", batchOf(keyed("k", "v")), 0)
	if awaitIndex(t, n, st, 1); p.Times.Scanned.Load() > 0 {
		t.Fatal("the node has indexed the topic")
	}
	if _, err := n.Engine.Note(t.Context(), "orders", note.Set(nil, "CreateTime")); err != nil {
		t.Fatal(err)
	}
	nodetest.Eventually(t, "the setting holds", func() bool { return note.In(p.Stream().Notes) == "CreateTime" })
	timeline{1000}.check(t, n, st)
}
