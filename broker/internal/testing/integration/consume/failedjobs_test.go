//go:build sim

package consume_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// failing is a cluster with the streams jobs and dead, and a worker of the queue "workers".
type failing struct {
	*testing.T
	nodes  []*node.Node
	jobs   *catalog.Stream
	api    queueAPI
	client *client.Client
	queue  *client.Queue
}

type queueAPI struct {
	adminv1.ConsumerServiceClient
	adminv1.ConsumerAdminServiceClient
	adminv1.QueueServiceClient
}

func queueAPIOf(t *testing.T, n *node.Node) queueAPI {
	conn := Administer(t, n).Conn
	return queueAPI{adminv1.NewConsumerServiceClient(conn), adminv1.NewConsumerAdminServiceClient(conn), adminv1.NewQueueServiceClient(conn)}
}

func startFailing(t *testing.T, nodes []*node.Node, options ...client.QueueOption) *failing {
	return startFailingIn(t, nodes, catalog.StreamSpec{Name: "jobs"}, options...)
}

func startFailingIn(t *testing.T, nodes []*node.Node, jobs catalog.StreamSpec, options ...client.QueueOption) *failing {
	f := &failing{T: t, nodes: nodes, api: queueAPIOf(t, nodes[0])}
	f.jobs = CreateOn(t, nodes[0], jobs)
	LeaderOf(t, nodes, CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"}))
	var err error
	f.client, err = client.Connect(t.Context(), nodes[0].Addr().String())
	f.must(err)
	t.Cleanup(func() { f.client.Close() })
	f.queue, err = f.client.Queue(Short(t), "workers", "jobs.>", options...)
	f.must(err)
	return f
}

func startFailingAlone(t *testing.T, options ...client.QueueOption) *failing {
	return startFailing(t, []*node.Node{StartNode(t, t.TempDir())}, options...)
}

func (f *failing) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *failing) leader() *node.Node { return LeaderOf(f.T, f.nodes, f.jobs) }

func (f *failing) publish(m client.Message) {
	f.Helper()
	_, err := f.client.Publish(Short(f), m)
	f.must(err)
}

// next returns the next job, which must have this key.
func (f *failing) next(key string) client.Delivery {
	f.Helper()
	for d, err := range f.queue.All(Short(f)) {
		if err != nil || string(d.Key) != key {
			f.Fatalf("the worker gets key %q at offset %d, want %q; %v", d.Key, d.Offset, key, err)
		}
		return d
	}
	panic("the iteration has ended without an error")
}

// fail publishes a job for each key, and rejects it.
func (f *failing) fail(keys ...string) {
	f.Helper()
	for _, key := range keys {
		f.publish(client.Message{Subject: "jobs.new", Key: []byte(key), Value: []byte("job")})
		f.next(key).Reject("bad " + key)
	}
	f.must(f.queue.Flush(Short(f)))
}

func (f *failing) list(r *adminv1.ListFailedJobsRequest) (all []string) {
	f.Helper()
	r.Consumer = "workers"
	r.PageSize = 2
	for more := true; more; more = r.PageToken != "" {
		got, err := f.api.ListFailedJobs(Short(f), r)
		f.must(err)
		for _, j := range got.Jobs {
			all = append(all, fmt.Sprintf("%s %d %s: %s", j.State, j.Offset, j.Key, j.Reason))
		}
		r.PageToken = got.NextPageToken
	}
	return all
}

// has waits until the queue has these failed jobs and dead letters.
func (f *failing) has(want ...string) {
	f.Helper()
	Eventually(f, fmt.Sprint("the queue has ", want), func() bool {
		return slices.Equal(f.list(new(adminv1.ListFailedJobsRequest)), want)
	})
}

func (f *failing) redrive(r *adminv1.RedriveConsumerRequest, want uint32) *adminv1.RedriveConsumerResponse {
	f.Helper()
	r.Consumer = "workers"
	got, err := f.api.RedriveConsumer(Short(f), r)
	if err != nil || got.Published != want {
		f.Fatalf("the redrive: %v, %v; want %d", got, err, want)
	}
	return got
}

func (f *failing) state() *adminv1.Consumer {
	f.Helper()
	got, err := f.api.GetConsumer(Short(f), &adminv1.GetConsumerRequest{Consumer: "workers"})
	f.must(err)
	return got.Consumer
}

// moveLeader gives the partition of the jobs to another node.
func (f *failing) moveLeader() {
	f.Helper()
	old := f.leader()
	other := f.nodes[(slices.Index(f.nodes, old)+1)%len(f.nodes)]
	f.must(old.Placer.TransferGroup(Short(f), old.Replicas.Group(f.jobs.Partitions[0].Group), other.Self))
	Eventually(f, "the other node leads", func() bool { return f.leader() == other })
}

func TestFailedJobsOutliveLeaders(t *testing.T) {
	t.Parallel()
	f := startFailing(t, StartCluster(t, 3))
	f.fail("a", "b", "a")
	f.has("failed 0 a: bad a", "failed 1 b: bad b", "failed 2 a: bad a")
	if c := f.state(); c.Failed != 3 || c.Lag.Records != 0 {
		t.Errorf("the queue: %v", c)
	}
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("a")})
	running := f.next("a")
	f.redrive(&adminv1.RedriveConsumerRequest{Key: []byte("a")}, 2)
	f.moveLeader()
	got := f.list(&adminv1.ListFailedJobsRequest{All: true, Key: []byte("a")})
	if fmt.Sprint(got) != "[redriven 0 a:  redriven 2 a: ]" {
		t.Errorf("after the redrive: %q", got)
	}
	running.Ack()
	f.next("a").Ack()
	f.next("a").Reject("again")
	f.has("failed 1 b: bad b", "failed 2 a: again")

	did, err := f.api.DiscardFailedJobs(Short(t), &adminv1.DiscardFailedJobsRequest{Consumer: "workers", Reason: "bad"})
	if err != nil || did.Discarded != 1 {
		t.Errorf("the discard: %v, %v", did, err)
	}
	f.moveLeader()
	f.has("failed 2 a: again")
	if high := ReplicaOn(t, f.leader(), f.jobs).High(); high != 4 {
		t.Errorf("the stream has %d records", high)
	}
}

// The client remembers the acks of records with keys, and acks a late copy by itself.
func TestRedrivenJobReachesTheWorkerThatAckedIt(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t, client.MaxDeliveries(1), client.AckWait(time.Second))
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("a")})
	slow := f.next("a")
	f.has("failed 0 a: no answer within the ack wait")
	slow.Ack()
	if err := f.queue.Flush(Short(t)); !errors.Is(err, client.ErrNotHeld) {
		t.Fatalf("the late ack: %v", err)
	}
	f.redrive(new(adminv1.RedriveConsumerRequest), 1)
	if d := f.next("a"); d.Deliveries != 1 {
		t.Errorf("delivery %d", d.Deliveries)
	}
}

// A job that fails again at once must not keep the next call from the jobs after it.
func TestRedriveContinuesAfterJobsThatFailAgain(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t)
	f.fail("a", "b")
	f.has("failed 0 a: bad a", "failed 1 b: bad b")
	first := f.redrive(&adminv1.RedriveConsumerRequest{Count: 1}, 1)
	f.next("a").Reject("again")
	f.has("failed 0 a: again", "failed 1 b: bad b")
	f.redrive(&adminv1.RedriveConsumerRequest{Count: 1, PageToken: first.NextPageToken}, 1)
	f.next("b")
}

func TestRedriveReopensRecordsOfLetters(t *testing.T) {
	t.Parallel()
	f := startFailing(t, StartCluster(t, 3), client.DeadLetter("dead.jobs"))
	PutConsumer(t, f.leader(), f.jobs.ID, "billing", Positions("jobs.>"))
	f.fail("a", "b")
	f.has("dead-letter 0 a: bad a", "dead-letter 1 b: bad b")
	for range 2 { // each failure gets a letter, although the stream still remembers the ID of the one before
		f.redrive(&adminv1.RedriveConsumerRequest{Key: []byte("b")}, 1)
		f.next("b").Reject("again")
		f.has("dead-letter 0 a: bad a", "dead-letter 1 b: again")
	}

	DeleteBelow(t, f.leader(), f.jobs.ID, 1)
	preview := f.redrive(&adminv1.RedriveConsumerRequest{ValidateOnly: true}, 0)
	if len(preview.Letters) != 2 || preview.Letters[0].OnlyLetter || !preview.Letters[1].OnlyLetter ||
		fmt.Sprint(preview.OtherConsumers) != "[billing]" {
		t.Errorf("the preview: %v", preview)
	}
	f.redrive(new(adminv1.RedriveConsumerRequest), 1)
	f.next("b").Ack()
	if high := ReplicaOn(t, f.leader(), f.jobs).High(); high != 2 {
		t.Errorf("the stream has %d records", high)
	}
	if got := f.redrive(&adminv1.RedriveConsumerRequest{Republish: true}, 1); got.Republished != 1 {
		t.Errorf("with republish: %v", got)
	}
	f.next("a").Reject("for good")
	f.has("dead-letter 2 a: for good")
	_, err := f.api.DiscardFailedJobs(Short(t), &adminv1.DiscardFailedJobsRequest{Consumer: "workers"})
	f.must(err)
	f.redrive(&adminv1.RedriveConsumerRequest{Republish: true}, 0)
	if got := f.list(&adminv1.ListFailedJobsRequest{All: true, Reason: "good"}); fmt.Sprint(got) != "[handled 2 a: for good]" {
		t.Errorf("after the discard: %q", got)
	}
}

func TestForgedLetterReopensNothing(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t, client.DeadLetter("dead.jobs"))
	f.publish(client.Message{Subject: "jobs.new", Value: []byte("pay 5")})
	f.next("").Ack()
	for _, offset := range []uint64{0, 7, 1<<64 - 1} {
		var headers []client.Header
		for name, value := range map[string]string{"Subject": "jobs.new", "Stream": "jobs", "Partition": "0",
			"Offset": strconv.FormatUint(offset, 10), "Consumer": "workers"} {
			headers = append(headers, client.Header{Name: "Tidewire-" + name, Value: []byte(value)})
		}
		f.publish(client.Message{Subject: "dead.jobs", Value: []byte("pay 500"), Headers: headers})
	}
	f.must(f.queue.Flush(Short(t)))
	f.redrive(new(adminv1.RedriveConsumerRequest), 0)
	if c := f.state(); c.Lag.Records != 0 || c.PartitionStates[0].HighWatermark != 1 {
		t.Errorf("the queue: %v", c)
	}
}

func TestFailedJobsEndWithTheirRecords(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t)
	n := f.nodes[0]
	f.fail("old", "erased", "stays")
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("erased")})
	running := f.next("erased")
	f.has("failed 0 old: bad old", "failed 1 erased: bad erased", "failed 2 stays: bad stays")

	_, err := Operator(n).Erase(Short(t), api.Erase{Stream: f.jobs.ID, Key: []byte("erased")})
	f.must(err)
	f.has("failed 0 old: bad old", "failed 2 stays: bad stays")
	Erased(t, f.jobs.ID, n)
	running.Reject("bad erased")
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("expires"), TTL: time.Minute})
	f.next("expires").Reject("too slow")
	f.has("failed 0 old: bad old", "failed 2 stays: bad stays", "failed 4 expires: too slow")
	if snapshot := consume.Of(ReplicaOn(t, n, f.jobs)).Snapshot(); bytes.Contains(snapshot, []byte("bad erased")) {
		t.Error("the state has the reason of an erased job")
	}

	DeleteBelow(t, n, f.jobs.ID, 1)
	time.Sleep(5 * time.Minute) // virtual time
	if c := f.state(); c.Failed != 1 || c.Lost != 1 {
		t.Errorf("the queue: %v", c)
	}
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("new")})
	f.next("new") // the worker gets no error for the loss
}

func TestCorruptFailedJobsAreLost(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	f := startFailing(t, []*node.Node{n})
	f.fail("erased", "first-corrupt", "stays", "second-corrupt")
	_, err := Operator(n).Erase(Short(t), api.Erase{Stream: f.jobs.ID, Key: []byte("erased")})
	f.must(err)
	Erased(t, f.jobs.ID, n)
	part := ReplicaOn(t, n, f.jobs)
	for i, key := range []string{"first-corrupt", "second-corrupt"} {
		time.Sleep(time.Minute) // virtual time, in which the leader finds all records
		Harm(t, n, part, key)
		f.list(new(adminv1.ListFailedJobsRequest)) // the first read of the record
		time.Sleep(time.Minute)
		if c := f.state(); c.Failed != uint64(2-i) || c.Lost != uint64(1+i) {
			t.Fatalf("after the loss of %s: %d failed and %d lost", key, c.Failed, c.Lost)
		}
	}
	f.has("failed 2 stays: bad stays")
}

// A failed job stays until compaction removes its record. It does not hold back the newer record of its key.
func TestFailedJobsOfCompactedStream(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	f := startFailingIn(t, []*node.Node{n}, catalog.StreamSpec{Name: "jobs", KeepLatest: 1})
	large := make([]byte, 64<<10) // so that compaction is worth it
	rand.Read(large)
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("replaced"), Value: large})
	f.next("replaced").Reject("bad replaced")
	f.fail("stays")
	f.has("failed 0 replaced: bad replaced", "failed 1 stays: bad stays")
	f.publish(client.Message{Subject: "jobs.new", Key: []byte("replaced"), Value: []byte("newer")})
	f.next("replaced").Ack()
	part := ReplicaOn(t, n, f.jobs)
	Eventually(t, "the replaced job is discarded", func() bool {
		_, err := part.Raft.SettleBelow(part.Raft.HighWatermark(), false)
		f.must(err)
		n.Jobs.CompactOnce(part)
		return f.state().Failed == 1
	})
	f.has("failed 1 stays: bad stays")
	f.redrive(new(adminv1.RedriveConsumerRequest), 1)
	f.next("stays").Ack()
	f.must(f.queue.Flush(Short(t)))
	if c := f.state(); c.Failed != 0 || c.Lost != 0 || c.Lag.Records != 0 {
		t.Errorf("the queue: %v", c)
	}
}

func TestSeekKeepsFailedJobsBelowIt(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t)
	f.fail("a", "b")
	f.has("failed 0 a: bad a", "failed 1 b: bad b")
	seek := func(offset uint64) {
		f.must(f.queue.Close())
		f.publish(client.Message{Subject: "jobs.new", Key: []byte("waits")})
		to := &adminv1.SeekConsumerRequest_Offset{Offset: offset}
		_, err := f.api.SeekConsumer(Short(t), &adminv1.SeekConsumerRequest{Consumer: "workers", To: to})
		f.must(err)
		f.queue, err = f.client.Queue(Short(t), "workers", "jobs.>")
		f.must(err)
	}
	seek(3)
	f.has("failed 0 a: bad a", "failed 1 b: bad b")
	f.redrive(&adminv1.RedriveConsumerRequest{Key: []byte("b")}, 1)
	f.next("b").Reject("again")
	f.fail("c") // the redrive has not brought back the skipped job
	f.has("failed 0 a: bad a", "failed 1 b: again", "failed 3 c: bad c")

	seek(1)
	f.has("failed 0 a: bad a")
	f.next("b")
}

// The failed jobs take several pieces, of which each is sent twice.
func TestRestoreOfManyFailedJobs(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs", Restoring: true})
	const count = 20_000
	if _, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, End: 4 * count}); err != nil {
		t.Fatal(err)
	}
	want := saved.Consumer{Name: "workers", Config: queueOf("jobs"), Floor: 2 * count}
	want.Done = []consumers.Range{{Start: 2*count + 1, End: 4 * count}}
	for i := range uint64(count) {
		want.Failed = append(want.Failed, consumers.Range{Start: 4*i + 1, End: 4*i + 2})
	}
	for _, data := range want.Pieces() {
		for range 2 {
			piece, err := saved.Decode(data)
			if err == nil {
				err = n.Consumers.Restore(t.Context(), st, 0, piece)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	var state consumers.State
	if err := state.Restore(consume.Of(ReplicaOn(t, n, st)).Snapshot()); err != nil {
		t.Fatal(err)
	}
	if got := saved.Of(state.Consumer(want.Name)); !want.Same(*got) {
		t.Errorf("the queue is at %d, with the acks %v and %d failed jobs", got.Floor, got.Done, len(got.Failed))
	}
}

func TestQueueDiscardsFailedJobs(t *testing.T) {
	t.Parallel()
	f := startFailingAlone(t)
	set := func(discards bool) {
		_, err := f.api.UpdateConsumer(Short(t), &adminv1.UpdateConsumerRequest{
			Consumer:   "workers",
			Settings:   &adminv1.ConsumerSettings{DiscardFailed: discards},
			UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"discard_failed"}},
		})
		f.must(err)
	}
	set(true)
	f.must(f.queue.Close())
	var err error
	f.queue, err = f.client.Queue(Short(t), "workers", "jobs.>", client.AckWait(time.Minute)) // keeps the setting
	f.must(err)
	f.fail("a")
	Eventually(t, "the job is done", func() bool { return f.state().PartitionStates[0].Position == 1 })
	set(false)
	f.fail("b")
	f.has("failed 1 b: bad b")
}

// Until the data format begins, a node stores nothing that 0.3.0 cannot read. Its letters can be reopened afterwards.
func TestFailedJobsWaitForTheFormat(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, func(c *env.Config) { c.MaxFormat = catalog.FloorFormat })
	f := startFailing(t, []*node.Node{n})
	f.fail("dropped")
	Eventually(t, "the job is done", func() bool { return f.state().PartitionStates[0].Position == 1 })
	update := &adminv1.UpdateConsumerRequest{Consumer: "workers", Settings: &adminv1.ConsumerSettings{DiscardFailed: true}}
	if _, err := f.api.UpdateConsumer(Short(t), update); status.Code(err) == codes.OK {
		t.Error("the node stores discard_failed")
	}
	update.Settings = &adminv1.ConsumerSettings{DeadLetter: "dead.jobs"}
	_, err := f.api.UpdateConsumer(Short(t), update)
	f.must(err)
	f.fail("a")
	Eventually(t, "the letter is stored", func() bool { return f.state().PartitionStates[0].Position == 2 })
	f.redrive(new(adminv1.RedriveConsumerRequest), 1)
	f.next("a").Reject("again")
	Eventually(t, "the letter is stored", func() bool { return f.state().PartitionStates[0].Position == 3 })
	const newestVersionOfRelease = 8
	if v := consume.Of(ReplicaOn(t, n, f.jobs)).Snapshot()[0]; v > newestVersionOfRelease {
		t.Errorf("the snapshot has version %d", v)
	}
	f.client.Close()
	StopNode(t, n)

	n = StartNode(t, dir)
	f.api = queueAPIOf(t, n)
	Eventually(t, "the format begins", n.Consumers.KeepsFailedJobs)
	f.has("dead-letter 2 a: again")
	if got := f.redrive(new(adminv1.RedriveConsumerRequest), 1); got.Republished != 0 || f.state().Lag.Records != 1 {
		t.Errorf("the redrive: %v", got)
	}
}
