package consume_test

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func batchWithTimes(t *testing.T, times ...int64) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, ms := range times {
		if err := b.Append("jobs", nil, []byte("job"), nil, ms); err != nil {
			t.Fatal(err)
		}
	}
	return b.Finish(0, false)
}

func TestImpossibleTimesAreRefused(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	j := connectJobs(t, n)
	for _, ms := range []int64{math.MinInt64, wire.MinTime - 2, wire.MaxTime + 1, math.MaxInt64} {
		p := Connect(t, n)
		corr, _ := p.Open(p.StreamOf("jobs"), wire.Open{})
		p.Send(wire.AppendPublish(nil, corr, batchWithTimes(t, 1, ms, 1)))
		p.RecvError(wire.CodeBadBatch)
		if err := j.PublishAsync(j.ctx, client.Message{Subject: "jobs", Time: time.UnixMilli(ms)}, nil); err == nil {
			t.Errorf("the client adds the time %d to a batch", ms)
		}
	}
	j.join()
	for _, ms := range []int64{wire.MinTime, -1, 0, wire.MaxTime} {
		if _, err := j.Publish(j.ctx, client.Message{Subject: "jobs", Time: time.UnixMilli(ms)}); err != nil {
			t.Fatal(err)
		}
		if got := j.next("").Time().UnixMilli(); got != ms {
			t.Errorf("the time %d becomes %d", ms, got)
		}
	}
}

// Stored records with any time can be restored, read and dead-lettered.
func TestImpossibleTimesStopNoReader(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs", Restoring: true})
	dead := CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	Eventually(t, "the stream has a leader", ReplicaOn(t, n, st).Raft.IsLeader)
	for _, run := range []wire.Run{
		{Base: 0, Time: 0, Batches: batchWithTimes(t, math.MinInt64)},
		{Base: 1, Time: wire.MaxTime, Batches: batchWithTimes(t, math.MaxInt64)},
		{Base: 2, Time: wire.MaxTime + 1, Batches: batchWithTimes(t, 1)},
	} {
		if _, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: run.AppendTo(nil)}); (err != nil) != (run.Base == 2) {
			t.Fatalf("restoring the stored time %d: %v", run.Time, err)
		}
	}
	if _, err := Operator(n).UpdateStream(t.Context(), "jobs", catalog.StreamUpdate{Restored: true}, false); err != nil {
		t.Fatal(err)
	}
	for _, r := range Next(t, ConsumeStream(t, LogClient(t, n), &logv1.ConsumeStreamRequest{Filter: "jobs", Start: FromFirst()}), 2) {
		if !r.Time.IsValid() || !r.StoredTime.IsValid() {
			t.Errorf("gRPC gets %v", r)
		}
	}
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	for request, want := range map[string]string{`{"seq":1}`: "1970-01-01", `{"seq":2}`: "2262-04-11"} {
		var got struct{ Message struct{ Time string } }
		if c.Ask("$JS.API.STREAM.MSG.GET.jobs", request, &got); !strings.HasPrefix(got.Message.Time, want) {
			t.Errorf("NATS gets the time %q, want %s", got.Message.Time, want)
		}
	}
	j := connectJobs(t, n)
	j.join(client.DeadLetter("dead"))
	for range 2 {
		d := j.next("job")
		if _, err := json.Marshal(d.Time().UTC()); err != nil {
			t.Error(err)
		}
		d.Reject("no")
	}
	Eventually(t, "both jobs are dead letters", func() bool { return len(FetchAll(t, n, dead)) == 2 })
}
