//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// jobWorld has the stream jobs and the queue workers.
type jobWorld struct {
	*world
	producer *client.Client
}

func newJobWorld(w *world) *jobWorld {
	w.create(&adminv1.Stream{Name: "jobs", Partitions: 1})
	return &jobWorld{w, w.connect()}
}

// add publishes a job for each word. Its first letter is the key, unless that is "-".
func (w *jobWorld) add(words string) {
	for word := range strings.FieldsSeq(words) {
		m := client.Message{Subject: "jobs", Value: []byte(word)}
		if word[0] != '-' {
			m.Key = m.Value[:1]
		}
		must(w.producer.Publish(w.ctx, m))
	}
}

// changeLeader transfers the leadership, and returns when another node has it.
func (w *jobWorld) changeLeader() {
	from := w.leader("jobs")
	w.until("a transfer", func() bool {
		n, to := from.node(), w.machines[from.id%len(w.machines)].node()
		group := n.Replicas.Group(n.Catalog.State().Stream("jobs").Partitions[0].Group)
		return w.leader("jobs") != from || n.Placer.TransferGroup(w.ctx, group, to.Self) == nil
	})
	w.leader("jobs")
}

// state returns what the leader says about the queue.
func (w *jobWorld) state() (s api.ConsumerState) {
	w.until("the state of the queue", func() bool {
		found, _ := w.leader("jobs").node().Consumers.Routine(w.ctx)
		if len(found) == 1 {
			s = found[0]
		}
		return len(found) == 1
	})
	return s
}

type jobWorker struct {
	*client.Queue
	w    *jobWorld
	host *Host
}

func (w *jobWorld) worker(options ...client.QueueOption) *jobWorker {
	options = append([]client.QueueOption{client.AckWait(10 * time.Minute)}, options...)
	q := must(w.connect().Queue(w.ctx, "workers", "jobs", options...))
	return &jobWorker{q, w, w.clients[len(w.clients)-1]}
}

// gets fetches jobs. want has a word for each, such as a1/2 for the second delivery of a1.
func (k *jobWorker) gets(want string, wait time.Duration) []client.Delivery {
	k.w.t.Helper()
	jobs := must(k.Fetch(k.w.ctx, max(len(strings.Fields(want)), 1), wait))
	var got []string
	for _, d := range jobs {
		got = append(got, fmt.Sprintf("%s/%d", d.Value, d.Deliveries))
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		k.w.t.Fatalf("the worker gets %q within %v, want %q", got, wait, want)
	}
	return jobs
}

// cut partitions the worker from all nodes, until world.heal.
func (k *jobWorker) cut() {
	for _, m := range k.w.machines {
		k.w.net.Cut(m.ip, k.host.IP)
		k.w.net.Cut(k.host.IP, m.ip)
	}
}

func (k *jobWorker) flushes(want error) {
	k.w.t.Helper()
	if err := k.Flush(k.w.ctx); !errors.Is(err, want) {
		k.w.t.Fatalf("Flush: %v, want %v", err, want)
	}
}

// Short and long jobs run all the time, so each change meets running, prefetched and just answered ones.
func TestJobsRunOnceThroughLeaderChanges(t *testing.T) {
	roll := func(w *jobWorld) {
		for _, m := range w.machines {
			m.restart()
			w.await("unsettled", patience, w.settled)
		}
	}
	for _, c := range []struct {
		name   string
		nodes  int
		change func(*jobWorld)
	}{
		{"transfers", 3, func(w *jobWorld) {
			for range 6 {
				w.changeLeader()
				time.Sleep(rand.N(pick(5*time.Millisecond, 500*time.Millisecond)))
			}
		}},
		{"move", 3, func(w *jobWorld) {
			from, to := w.leader("jobs"), w.addMachine()
			to.start()
			w.await("join", patience, to.started)
			w.placeOn("jobs", uint64(to.id), uint64(from.id%3+1), uint64((from.id+1)%3+1))
			w.until("a new leader", func() bool { return w.leader("jobs") != from })
		}},
		{"rolling restart", 3, roll},
		{"restart of the only node", 1, roll},
		{"kill", 3, func(w *jobWorld) { w.leader("jobs").kill() }},
		{"power cut", 3, func(w *jobWorld) { w.leader("jobs").cutPower() }},
		{"partition", 3, func(w *jobWorld) { w.leader("jobs").isolate() }},
		{"hung disk", 3, func(w *jobWorld) { w.leader("jobs").hangDisk(true) }},
		{"pause", 3, func(w *jobWorld) {
			w.leader("jobs").pause(true)
			time.AfterFunc(500*time.Millisecond+rand.N(time.Second), w.heal)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newJobWorld(newCluster(t, c.nodes))
			const rounds, keys = 30, "abcd--"
			runs, done, next := map[string]int{}, 0, map[string]int{}
			changed := make(chan struct{})
			run := func(d client.Delivery) error {
				name, key := fmt.Sprint(d.Offset), string(d.Key)
				fails := d.Offset%7 == 3 && runs[name] == 0
				if runs[name]++; d.Deliveries != runs[name] || key != "" && string(d.Value) != fmt.Sprint(key, next[key]) {
					w.fail("twice", "run %d of %s is delivery %d; %d jobs of its key are done", runs[name], d.Value, d.Deliveries, next[key])
				}
				if time.Sleep(rand.N(pick(time.Millisecond, 100*time.Millisecond))); d.Offset == 0 {
					<-changed
					time.Sleep(10 * time.Second)
				}
				if fails {
					return errors.New("try again")
				}
				done, next[key] = done+1, next[key]+1
				return nil
			}
			for i := range rounds {
				for _, key := range keys {
					w.add(fmt.Sprint(string(key), i))
				}
			}
			for _, option := range []client.QueueOption{client.OnDemand(), client.MaxDeliveries(pick(0, 2))} {
				k := w.worker(option, client.Backoff(time.Millisecond))
				for range 3 {
					go func() { w.ok(k.Each(w.ctx, run), "queue") }()
				}
			}
			time.Sleep(100*time.Millisecond + rand.N(200*time.Millisecond))
			c.change(w)
			close(changed)
			w.until("the end of all jobs", func() bool { return done >= rounds*len(keys) })
			if time.Sleep(time.Second); done != rounds*len(keys) {
				t.Errorf("%d runs of %d jobs have succeeded", done, rounds*len(keys))
			}
		})
	}
}

func TestJobsAnsweredWithoutALeader(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	options := []client.QueueOption{client.OnDemand(), client.AckWait(20 * time.Second)}
	a, b := w.worker(options...), w.worker(options...)
	w.add("a1 b1 c1 d1 e1 a2 c2")
	jobs, began := a.gets("a1/1 b1/1 c1/1 d1/1 e1/1", time.Second), time.Now()
	time.Sleep(5 * time.Second)
	w.leader("jobs").kill()
	jobs[0].Ack() // in flight
	jobs[1].Nak(5 * time.Second)
	time.Sleep(10 * time.Millisecond)
	jobs[2].Reject("bad")
	jobs[3].Extend(20 * time.Second)
	a.flushes(nil)
	for _, d := range b.gets("a2/1 c2/1", 2*time.Second) {
		d.Ack()
	}
	b.gets("", 2*time.Second)
	b.gets("b1/2", 4*time.Second)[0].Ack()
	b.gets("", 19*time.Second-time.Since(began))
	b.gets("e1/2", 2*time.Second)[0].Ack()
	b.gets("", 4*time.Second)
	b.gets("d1/2", 2*time.Second)
}

func TestJobsWaitOnlyForAbsentWorkers(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	a, b, left, unused := w.worker(client.OnDemand()), w.worker(client.OnDemand()), w.worker(client.OnDemand()), w.worker(client.OnDemand())
	w.add("a1 b1")
	job := a.gets("a1/1", time.Second)[0]
	left.gets("b1/1", time.Second)
	w.ok(left.Close(), "close")
	unused.cut()
	time.Sleep(100 * time.Millisecond)
	w.changeLeader()
	b.gets("b1/1", time.Second)

	a.cut()
	w.add("a2")
	w.changeLeader()
	b.gets("", 4*time.Second)
	again := b.gets("a1/1", 2*time.Second)[0]
	job.Ack() // too late: it must not end the delivery of b
	w.heal()
	a.flushes(client.ErrNotHeld)
	b.gets("", time.Second)
	again.Ack()
	b.gets("a2/1", time.Second)[0].Ack()
}

// The queue has passed the running job, whose record has expired, so it looks as if all were done.
func TestJobsWaitForAWorkerIfAllLookDone(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	a, b := w.worker(client.OnDemand()), w.worker(client.OnDemand())
	must(w.producer.Publish(w.ctx, client.Message{Subject: "jobs", Key: []byte("a"), Value: []byte("a1"), TTL: time.Second}))
	job := a.gets("a1/1", time.Second)[0]
	b.gets("", 2*time.Second)
	w.changeLeader()
	w.add("b1")
	b.gets("b1/1", time.Second)[0].Ack()
	w.until("the queue to pass a1", func() bool { return w.state().Floor == 2 })
	a.cut()
	w.changeLeader()
	w.add("a2")
	b.gets("", 2*time.Second)
	w.heal()
	b.gets("", time.Minute)
	job.Ack()
	b.gets("a2/1", time.Second)
}

// The new leader cannot read the keys of the running jobs, because their records have expired.
func TestJobsKeepTheirKeysWithoutRecords(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	options := []client.QueueOption{client.OnDemand(), client.AckWait(time.Minute)}
	a, b := w.worker(options...), w.worker(options...)
	for _, key := range []string{"a", "b", "c", "d"} {
		must(w.producer.Publish(w.ctx, client.Message{Subject: "jobs", Key: []byte(key), Value: []byte(key + "1"), TTL: 5 * time.Second}))
	}
	jobs := a.gets("a1/1 b1/1 c1/1 d1/1", time.Second)
	w.add("a2 b2 c2 d2")
	b.gets("", 10*time.Second)
	w.changeLeader()
	w.add("e1")
	b.gets("e1/1", time.Second)[0].Ack()
	w.changeLeader()
	b.gets("", 10*time.Second)

	jobs[0].Ack()
	jobs[1].Nak(time.Hour)
	jobs[2].Extend(time.Hour)
	a.flushes(nil)
	for _, d := range b.gets("a2/1 b2/1", time.Second) {
		d.Ack()
	}
	b.gets("", 30*time.Second)
	b.gets("d2/1", 15*time.Second)[0].Ack()
	b.gets("", time.Minute)
	w.ok(a.Close(), "close")
	b.gets("c2/1", time.Second)
}

// The queue marks the expired record of a running job as done. The job's results are not late.
func TestJobWithoutRecordForwards(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	w.create(&adminv1.Stream{Name: "results", Partitions: 1})
	a, b := w.worker(client.OnDemand()), w.worker(client.OnDemand())
	must(w.producer.Publish(w.ctx, client.Message{Subject: "jobs", Value: []byte("slow"), TTL: 5 * time.Second}))
	slow := a.gets("slow/1", time.Second)[0]
	b.gets("", 10*time.Second)
	w.changeLeader()
	w.add("-fast")
	w.ok(b.gets("-fast/1", 5*time.Second)[0].Forward(w.ctx, client.Message{Subject: "results"}), "forward")
	b.flushes(nil)
	b.gets("", 10*time.Second) // meanwhile, the result is released
	w.ok(slow.Forward(w.ctx, client.Message{Subject: "results"}), "forward")
	if got := must(w.producer.Fetch(w.ctx, "results", 0, client.Linearizable())); len(got.Records) != 2 {
		t.Errorf("%d results are stored, want 2", len(got.Records))
	}
}

// Another worker finishes the job of a stalled one, whose results are then late. An election does not change that.
func TestClaimOfFinishedJobForwardsNothing(t *testing.T) {
	for _, c := range []struct {
		name  string
		ttl   time.Duration
		stall func(a *jobWorker, job client.Delivery) // once the job is with the other worker
	}{
		{"overdue", 0, func(*jobWorker, client.Delivery) {}},
		{"overdue, without its record", 3 * time.Second, func(*jobWorker, client.Delivery) {}},
		{"extended too late, without its record", 3 * time.Second, func(_ *jobWorker, job client.Delivery) {
			job.Extend(time.Hour)
		}},
		{"the extension is lost", 0, func(a *jobWorker, job client.Delivery) {
			a.cut()
			job.Extend(time.Hour)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newJobWorld(newCluster(t, 3))
			w.create(&adminv1.Stream{Name: "results", Partitions: 1, IdWindow: durationpb.New(noIDWindow)})
			options := []client.QueueOption{client.OnDemand(), client.Backoff(time.Millisecond)}
			a, b := w.worker(options...), w.worker(options...)
			must(w.producer.Publish(w.ctx, client.Message{Subject: "jobs", Value: []byte("slow"), TTL: c.ttl}))
			slow := a.gets("slow/1", time.Second)[0]
			slow.Extend(100 * time.Millisecond)
			w.ok(b.gets("slow/2", 2*time.Second)[0].Forward(w.ctx, client.Message{Subject: "results"}), "forward")
			b.flushes(nil)
			b.gets("", 5*time.Second) // meanwhile, the result is released
			c.stall(a, slow)
			b.gets("", 100*time.Millisecond)
			w.changeLeader()
			w.heal()
			w.until("the claims", func() bool { return len(w.state().Members) == 2 })
			b.gets("", 300*time.Millisecond)
			w.ok(slow.Forward(w.ctx, client.Message{Subject: "results"}), "forward")
			if got := must(w.producer.Fetch(w.ctx, "results", 0, client.Linearizable())); len(got.Records) != 1 {
				t.Errorf("%d results are stored, want 1", len(got.Records))
			}
		})
	}
}

// An operator removes the filter of a running job. The preview counts the job as skipped, and its results are late.
// Those of a job whose filter stays are not.
func TestJobOfRemovedFilterForwardsNothing(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	w.awaitNewestFormat()
	w.create(&adminv1.Stream{Name: "results", Partitions: 1})
	operator := admin.New(w.connect())
	defer operator.Close()
	a := w.worker(client.OnDemand())
	w.ok(operator.UpdateConsumer(w.ctx, admin.Consumer{Name: "workers", Filters: []string{"jobs", "jobs.old"}}), "update")
	must(w.producer.Publish(w.ctx, client.Message{Subject: "jobs.old", Value: []byte("old")}))
	w.add("-kept -fast")
	jobs := a.gets("-fast/1 -kept/1 old/1", time.Second)

	w.ok(w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		got, err := adminv1.NewConsumerAdminServiceClient(c).CheckConsumerFilters(ctx,
			&adminv1.CheckConsumerFiltersRequest{Consumer: "workers", Filters: []string{"jobs"}})
		if len(got.GetSkipped()) != 1 || got.Skipped[0].Records != 1 {
			t.Errorf("the preview is %v, want 1 skipped record", got)
		}
		return err
	}), "preview")
	w.ok(operator.UpdateConsumer(w.ctx, admin.Consumer{Name: "workers", Filters: []string{"jobs"}}), "update")
	for _, job := range slices.Backward(jobs) {
		w.ok(job.Forward(w.ctx, client.Message{Subject: "results", Value: job.Value}), "forward")
		a.gets("", 5*time.Second) // meanwhile, the result is released
	}
	var got []string
	for _, r := range must(w.producer.Fetch(w.ctx, "results", 0, client.Linearizable())).Records {
		got = append(got, string(r.Value))
	}
	if want := []string{"-fast", "-kept"}; !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// Retention deletes two running jobs, and between them one that no worker has.
func TestJobsAreNotLostWhileTheyRun(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	a, b := w.worker(client.OnDemand()), w.worker(client.OnDemand())
	lost := func(want uint64) {
		t.Helper()
		if s := w.state(); s.Lost != want {
			t.Fatalf("want a queue that has lost %d records: %+v", want, s)
		}
	}
	w.add("a1 b1 b2 c1")
	ofA, ofB := a.gets("a1/1", time.Second), b.gets("b1/1 c1/1", time.Second)
	w.add("a2 d1")
	ofA = append(ofA, a.gets("d1/1", time.Second)...)
	w.ok(w.leader("jobs").replica(w.leader("jobs").node().Catalog.State().Stream("jobs").ID, 0).Raft.DeleteBelow(4), "delete")
	b.cut()
	w.changeLeader()
	w.until("the return of a", func() bool { return len(w.state().Members) == 1 })
	w.heal()
	w.until("the claims", func() bool { return w.state().InFlight == 4 })
	lost(1)
	w.changeLeader()
	for _, d := range append(ofB, ofA[1]) {
		d.Ack()
	}
	b.flushes(nil)
	a.flushes(nil)
	if s := w.state(); s.InFlight != 1 {
		t.Errorf("a1 must still run: %+v", s)
	}
	ofA[0].Ack()
	a.flushes(nil)
	lost(1)
}

func TestJobsAreNotClaimedAfterASeek(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	a := w.worker(client.OnDemand())
	w.add("-1 -2")
	jobs := a.gets("-1/1 -2/1", time.Second)
	a.cut()
	jobs[0].Ack()
	w.changeLeader()
	w.seekGroup(w.leader("jobs"), "workers", 0)
	w.heal()
	a.gets("-1/1 -2/1", 10*time.Second)
	w.changeLeader()
	jobs[1].Ack()
	time.Sleep(time.Second)
	a.flushes(client.ErrNotHeld)
	w.ok(a.Close(), "close")
	w.worker(client.OnDemand()).gets("-1/1 -2/1", time.Second)
}

// The copy has the worker's ticket, and new jobs get the offsets that the worker claims.
func TestJobsAreNotClaimedAfterARestore(t *testing.T) {
	w := newJobWorld(newCluster(t, 1))
	a := w.worker(client.OnDemand())
	w.add("a1")
	a.gets("a1/1", time.Second)
	restore := w.backUpFiles()
	w.add("b1 c1")
	jobs := a.gets("b1/1 c1/1", 5*time.Second)
	a.cut()
	jobs[0].Ack()
	restore()
	w.producer = w.connect()
	w.add("x1 y1")
	w.heal()
	a.gets("x1/1 y1/1", time.Minute)
	jobs[1].Ack()
	a.flushes(client.ErrNotHeld)
	w.ok(a.Close(), "close")
	w.worker(client.OnDemand()).gets("a1/1 x1/1 y1/1", time.Second)
}

func TestJobsStayWithAGRPCWorkerDuringAPause(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	other := w.worker(client.OnDemand())
	w.add("a1 a2")
	call := must(w.logServiceAt(w.machines[0]).ConsumeStream(w.ctx))
	w.ok(call.Send(&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"}), "join")
	next := func() *logv1.Record {
		for {
			if r := must(call.Recv()); len(r.Records) > 0 {
				return r.Records[0]
			}
		}
	}
	job := next()
	w.atAnyNode(func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewConsumerAdminServiceClient(c).PauseConsumer(ctx, &adminv1.PauseConsumerRequest{Consumer: "workers"})
		return err
	})
	w.changeLeader()
	time.Sleep(6 * time.Second)
	w.atAnyNode(func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewConsumerAdminServiceClient(c).ResumeConsumer(ctx, &adminv1.ResumeConsumerRequest{Consumer: "workers"})
		return err
	})
	other.gets("", 2*time.Second)
	done := &logv1.Answer{Delivery: job.Delivery, Outcome: &logv1.Answer_Done{Done: true}}
	w.ok(call.Send(&logv1.ConsumeStreamRequest{Answers: []*logv1.Answer{done}}), "ack")
	if job = next(); string(job.Value) != "a2" {
		t.Errorf("the worker gets %s, want a2", job.Value)
	}
}
