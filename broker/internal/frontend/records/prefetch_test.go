package records_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestIdleReadersKeepNoRecords(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 768 << 20 })
	c, value := LogClient(t, n), strings.Repeat("x", 500_000)
	ProduceTo(t, c, "a", value)
	before := liveHeap()
	for i := range 30 {
		for _, r := range []*logv1.ConsumeStreamRequest{{}, {Consumer: fmt.Sprint("group", i)}, {Queue: fmt.Sprint("queue", i), Credit: 2}} {
			r.Filter, r.Start = "a", FromFirst()
			Next(t, ConsumeStream(t, c, r), 1)
		}
	}
	Eventually(t, "nothing is prefetched", func() bool { return n.Memory.Prefetch.Used() == 0 })
	if kept := liveHeap() - before; kept > 12<<20 {
		t.Errorf("90 idle readers keep %d KiB", kept>>10)
	}
}

// Compressed records are small in the log, and large in the node's memory.
func TestStalledReadersGiveWay(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 64 << 20 })
	c, writer := LogClient(t, n), connect(t, n)
	ProduceTo(t, c, "a", "")
	if _, err := writer.Publish(t.Context(), client.Message{Subject: "a", Value: make([]byte, 900_000), Compress: true}); err != nil {
		t.Fatal(err)
	}
	var stalled []logv1.LogService_ConsumeStreamClient
	for range 10 { // six fit
		s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst(), Credit: 1,
			PositionsInterval: durationpb.New(time.Minute)})
		Next(t, s, 1)
		stalled = append(stalled, s)
	}
	Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()}), 2)
	for _, s := range stalled {
		_ = s.Send(&logv1.ConsumeStreamRequest{Credit: 1}) // Recv tells the error
		r, err := s.Recv()
		if len(r.GetPositions()) == 1 && r.Positions[0].Offset == 1 {
			r, err = s.Recv()
		}
		if len(r.GetRecords()) != 1 || len(r.Records[0].Value) != 900_000 {
			t.Errorf("a stalled reader continues with %.100v, %v", r, err)
		}
	}
}

func TestStalledReaderGetsNoExpiredRecord(t *testing.T) {
	var ahead atomic.Int64
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.SlowConsumerTimeout = time.Second
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	c, writer := LogClient(t, n), connect(t, n)
	for _, m := range []client.Message{{}, {TTL: time.Minute}, {}} {
		m.Subject = "a"
		if _, err := writer.Publish(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst(), Credit: 1})
	Next(t, s, 1)
	Eventually(t, "the reader drops its records", func() bool { return n.Memory.Prefetch.Used() == 0 })
	ahead.Store(int64(time.Minute))
	_ = s.Send(&logv1.ConsumeStreamRequest{Credit: 1}) // Recv tells the error
	if r, err := s.Recv(); len(r.GetRecords()) != 1 || r.Records[0].Offset != 2 {
		t.Errorf("got %v, %v; want the record at offset 2", r, err)
	}
}

func TestStalledReaderLearnsOfDeletionsMeanwhile(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SlowConsumerTimeout = time.Second })
	c := LogClient(t, n)
	ProduceTo(t, c, "a", "1")
	ProduceTo(t, c, "a", "2")
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "*", Start: FromFirst(), Credit: 1})
	Next(t, s, 1)
	Expect(t, n, Figures{"tidewire_subscriptions": 0})
	ProduceTo(t, c, "b", "")
	deleteStream(t, n, "b")
	wantProblem(t, s, "UNKNOWN_STREAM")
}

func connect(t *testing.T, n *node.Node) *client.Client {
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestStalledMemberEnds(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SlowConsumerTimeout = time.Second })
	c, budget := LogClient(t, n), &n.Memory.Prefetch
	ProduceTo(t, c, "a", "")
	ProduceTo(t, c, "a", strings.Repeat("x", 100_000))
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Consumer: "group", Credit: 1})
	Next(t, s, 1)
	Eventually(t, "the member holds the record", func() bool { return budget.Used() > 100_000 })
	budget.Add(budget.Limit())
	defer budget.Add(-budget.Limit())
	ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()})
	if _, err := s.Recv(); !strings.Contains(fmt.Sprint(err), "timeouts.slow-consumer") {
		t.Errorf("the member ends with %v", err)
	}
}

// revocable lets clients read until denies is set.
type revocable struct{ denies atomic.Bool }

func (r *revocable) Authorize(id *auth.Identity, action auth.Action, _ []byte) error {
	if action == auth.Read && r.denies.Load() {
		return &auth.DeniedError{Identity: id.String(), Action: action}
	}
	return nil
}

func TestPrefetchedRecordsNeedThePermission(t *testing.T) {
	rights := new(revocable)
	c := LogClient(t, StartNode(t, t.TempDir(), func(c *env.Config) { c.Authorizer = rights }))
	ProduceTo(t, c, "a", "1")
	ProduceTo(t, c, "a", "2")
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst(), Credit: 1})
	Next(t, s, 1)
	rights.denies.Store(true)
	_ = s.Send(&logv1.ConsumeStreamRequest{Credit: 1}) // Recv tells the error
	if r, err := s.Recv(); status.Code(err) != codes.PermissionDenied {
		t.Errorf("got %v, %v", r, err)
	}
}

func TestPausedReaderLearnsOfGaps(t *testing.T) {
	for reason, remove := range map[string]func(*testing.T, *node.Node, string){"OFFSET_RANGE": deleteFirstRecord, "UNKNOWN_STREAM": deleteStream} {
		n := StartNode(t, t.TempDir())
		c, budget := LogClient(t, n), &n.Memory.Prefetch
		budget.Add(budget.Limit())
		s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()})
		ProduceTo(t, c, "a", strings.Repeat("x", 100_000))
		Expect(t, n, Figures{"tidewire_subscriptions": 0})
		remove(t, n, "a")
		budget.Add(-budget.Limit())
		wantProblem(t, s, reason)
	}
}

// The notice of the deletion and the records of a new stream wait in what the reader drops.
func TestReaderThatGivesWayLearnsOfGaps(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c, budget, large := LogClient(t, n), &n.Memory.Prefetch, strings.Repeat("x", 100_000)
	ProduceTo(t, c, "a", "")
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "*", Start: FromFirst(), Credit: 1})
	Next(t, s, 1)
	for i, subject := range []string{"a", "b"} {
		ProduceTo(t, c, subject, large)
		Eventually(t, "the reader holds the record", func() bool { return budget.Used() > int64((i+1)*len(large)) })
	}
	deleteStream(t, n, "a")
	budget.Add(budget.Limit())
	ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "b", Start: FromFirst()})
	Eventually(t, "the reader gives way", func() bool { return budget.Used() == budget.Limit() })
	deleteFirstRecord(t, n, "b")
	budget.Add(-budget.Limit())
	_ = s.Send(&logv1.ConsumeStreamRequest{Credit: 1}) // Recv tells the error
	for _, reason := range []string{"UNKNOWN_STREAM", "OFFSET_RANGE"} {
		wantProblem(t, s, reason)
	}
}

func deleteFirstRecord(t *testing.T, n *node.Node, name string) {
	st := n.Catalog.State().Stream(name)
	DeleteBelow(t, n, st.ID, 1)
	Eventually(t, "the record is gone", func() bool { return ReplicaOn(t, n, st).Raft.Log().Bounds().Start == 1 })
}

func deleteStream(t *testing.T, n *node.Node, name string) {
	if _, err := Operator(n).DeleteStream(t.Context(), name, false); err != nil {
		t.Fatal(err)
	}
}

func wantProblem(t *testing.T, s logv1.LogService_ConsumeStreamClient, reason string) {
	t.Helper()
	if r, err := s.Recv(); r.GetProblem().GetReason() != reason {
		t.Errorf("got %.100v, %v; want %s", r, err, reason)
	}
}
