package consume_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// jobs is a client of the stream jobs, and a worker of its queue.
type jobs struct {
	*client.Client
	node  *node.Node
	t     *testing.T
	ctx   context.Context
	queue *client.Queue
}

func connectJobs(t *testing.T, n *node.Node) *jobs {
	t.Helper()
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &jobs{Client: c, node: n, t: t, ctx: Short(t)}
}

func (j *jobs) add(key, value string, delay time.Duration) {
	j.t.Helper()
	if _, err := j.Publish(j.ctx, client.Message{Subject: "jobs", Key: []byte(key), Value: []byte(value), Delay: delay}); err != nil {
		j.t.Fatal(err)
	}
}

func (j *jobs) join(options ...client.QueueOption) {
	j.t.Helper()
	var err error
	if j.queue, err = j.Queue(j.ctx, "workers", "jobs", options...); err != nil {
		j.t.Fatal(err)
	}
}

// next returns the next job, which must have this value.
func (j *jobs) next(want string) client.Delivery {
	j.t.Helper()
	for d, err := range j.queue.All(j.ctx) {
		if err != nil || string(d.Value) != want {
			j.t.Fatalf("the worker gets %q and %v, want %q", d.Value, err, want)
		}
		return d
	}
	panic("All has yielded nothing")
}

// The delay counts from when the job was stored, and the age in the lag from when it was due. A dead letter has no delay.
func TestDelayIsOver(t *testing.T) {
	t.Parallel()
	var behind atomic.Int64
	behind.Store(int64(time.Hour + time.Second))
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) }
	})
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	j := connectJobs(t, n)
	j.add("", "due", time.Hour)
	behind.Store(0)
	j.join(client.DeadLetter("dead"))
	d := j.next("due")
	states, budget := consume.Of(ReplicaOn(t, n, st)).States("workers"), int64(consume.CountBytes)
	consume.Of(ReplicaOn(t, n, st)).CountLag(states, true, &budget, &budget)
	if s := states[0]; s.Left != 1 || s.Oldest != d.Stored().Add(time.Hour).UnixMilli() || s.OldestDelay != time.Hour.Milliseconds() {
		t.Errorf("the queue is %+v", s)
	}
	d.Reject("no")
	letters, err := j.Queue(j.ctx, "undertakers", "dead")
	if err != nil {
		t.Fatal(err)
	}
	j.queue = letters
	if delay, has := j.next("due").Header(wire.DelayHeader); has {
		t.Errorf("the dead letter has the delay %s", delay)
	}
}

// A delayed job that is erased does not hold back the later ones of its key.
func TestDelayOfErasedJob(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	j := connectJobs(t, n)
	j.add("anna", "remind", time.Hour)
	j.add("ben", "remind", time.Hour)
	j.add("", "other", 0)
	j.join()
	j.next("other").Ack()
	if _, err := Administer(t, n).EraseRecords(j.ctx, &adminv1.EraseRecordsRequest{Name: "jobs", Key: []byte("anna")}); err != nil {
		t.Fatal(err)
	}
	j.add("anna", "welcome", 0)
	n.Consumers.WatchProgress(time.Now().Add(time.Minute))
	j.next("welcome").Ack()
	j.add("", "last", 0)
	j.next("last")
}

// A delayed job holds the position of a queue. The later jobs do not count as stuck for that.
func TestDelayHoldsNoProgress(t *testing.T) {
	t.Parallel()
	var behind atomic.Int64
	behind.Store(int64(time.Hour))
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) }
	})
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	j := connectJobs(t, n)
	j.add("", "later", 24*time.Hour)
	j.add("", "first", 0)
	j.add("", "second", 0)
	behind.Store(0)
	j.join()
	first := j.next("first")
	consume.Of(ReplicaOn(t, n, st)).SamplePace(time.Now().Add(-time.Hour))
	first.Ack()
	if err := j.queue.Flush(j.ctx); err != nil {
		t.Fatal(err)
	}
	if p := Examined(t, n).Consumers[0].MostIdle; p.Position != 0 || p.Lag.Records != 1 || p.PositionIdle.AsDuration() > 30*time.Minute {
		t.Errorf("the queue is %v", p)
	}
}

// Without a worker, the jobs that are not due are no lag either, and do not hide the age of one that is.
func TestDelayWithoutWorker(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	PutConsumer(t, n, st.ID, "workers", queueOf("jobs"))
	j := connectJobs(t, n)
	j.add("anna", "later", time.Hour)
	j.add("anna", "waits", 0)
	j.add("", "much later", 24*time.Hour)
	if s := Examined(t, n); s.Consumers[0].Delayed != 3 || s.Consumers[0].Lag.Records != 0 || s.Consumers[0].LongestDelay.AsDuration() != 24*time.Hour {
		t.Errorf("the queue is %v", s.Consumers[0])
	}
	j.add("", "due", 0)
	all, err := j.Fetch(j.ctx, "jobs", 0)
	if err != nil {
		t.Fatal(err)
	}
	if c := Examined(t, n).Consumers[0]; c.Delayed != 3 || c.Lag.Records != 1 || !c.Lag.Oldest.AsTime().Equal(all.Records[3].Stored()) {
		t.Errorf("the queue is %v", c)
	}
}

// Delayed jobs can fill a queue. The judge of health then names them as the cause.
func TestDelaysFillQueue(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	j := connectJobs(t, n)
	for range consumers.MaxOpen {
		if err := j.PublishAsync(j.ctx, client.Message{Subject: "jobs", Delay: time.Hour}, nil); err != nil {
			t.Fatal(err)
		}
	}
	j.add("", "later", time.Hour) // the queue does not get to these two
	j.add("", "due", 0)
	j.join()
	var s *diagnose.Snapshot // it has no consumers if reading the backlog takes too long
	Eventually(t, "the queue is full", func() bool {
		s = Examined(t, n)
		return slices.ContainsFunc(s.Why(diagnose.Target{}).Findings, func(f diagnose.Finding) bool {
			return f.Kind == "consumer-full" && strings.Contains(f.Why, "65,537 records delayed")
		})
	})
	if c := s.Consumers[0]; c.Delayed != consumers.MaxOpen+1 || c.Lag.Records != 1 {
		t.Errorf("the queue is %v", c)
	}
}
