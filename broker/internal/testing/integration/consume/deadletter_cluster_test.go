//go:build sim || faults

package consume_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The subject for dead letters belongs to a stream that another node leads.
func TestDeadLettersReachOtherLeaders(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	jobs, dead := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"}), CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"})
	leader := LeaderOf(t, nodes, jobs)
	other := nodes[(slices.Index(nodes, leader)+1)%3]
	if old := LeaderOf(t, nodes, dead); old != other {
		if err := old.Placer.TransferGroup(t.Context(), old.Replicas.Group(dead.Partitions[0].Group), other.Self); err != nil {
			t.Fatal(err)
		}
		Eventually(t, "the other node leads", func() bool { return LeaderOf(t, nodes, dead) == other })
	}
	Publish(t, leader, jobs, Message{Subject: "jobs.new", Key: "k", Value: "broken"}, Message{Subject: "jobs.new", Key: "k", Value: "good"})
	config := queueOf("jobs.>")
	config.DeadLetter = "dead.jobs"
	info := wire.StreamInfo{ID: jobs.ID}
	p := ConnectConsumer(t, leader)
	corr := p.Consume(info, 0, "workers", "a", config)
	p.Delivered(corr, 1)
	p.Send((&wire.Consumed{Stream: jobs.ID, Count: 1, Outcome: wire.OutcomeReject, Reason: "bad job"}).AppendTo(nil, corr))
	if got, _ := p.Delivered(corr, 1); got[0].Value != "good" { // it had to wait until the letter was stored
		t.Errorf("after the dead letter: %v", got)
	}
	if got := FetchAll(t, other, dead); fmt.Sprint(got) != "[broken]" {
		t.Errorf("the dead letters are %q", got)
	}
}

// A leader ends after it has published the first of two dead letters. The next one needs no worker to finish both.
func TestDeadLetterIsStoredOnce(t *testing.T) {
	for _, how := range []string{"restart", "new leader"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			var nodes []*node.Node
			if how == "restart" {
				nodes = append(nodes, StartNode(t, dir))
			} else {
				nodes = StartCluster(t, 3)
			}
			jobs := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
			n := LeaderOf(t, nodes, jobs)
			dead := CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
			LeaderOf(t, nodes, dead)
			Publish(t, n, jobs, Values("jobs", 2, "%d")...)
			PutConsumer(t, n, jobs.ID, "workers", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs"}, DeadLetter: "dead"})
			a := consume.Of(ReplicaOn(t, n, jobs))
			workers := &consumers.Consumer{ID: stateOf(n, jobs.ID, "workers").ID, Name: "workers"}
			if err := a.Command(func(out *consumers.Commands) {
				out.Failed(workers.ID, &consumers.Failure{Count: 2, Deliveries: 1, Rejected: true})
			}); err != nil {
				t.Fatal(err)
			}
			if err := a.PublishDead(workers, "dead", consumers.Dead{Deliveries: 1}); err != nil {
				t.Fatal(err)
			}
			if how == "restart" {
				StopNode(t, n)
				nodes[0] = StartNode(t, dir)
			} else if err := n.Placer.TransferGroup(t.Context(), n.Replicas.Group(jobs.Partitions[0].Group), nodes[(slices.Index(nodes, n)+1)%3].Self); err != nil {
				t.Fatal(err)
			}
			expect := func(want string) {
				t.Helper()
				Eventually(t, "both are finished", func() bool { return stateOf(LeaderOf(t, nodes, jobs), jobs.ID, "workers").Floor == 2 })
				if got := fmt.Sprint(FetchAll(t, LeaderOf(t, nodes, dead), dead)); got != want {
					t.Fatalf("dead letters %s, want %s", got, want)
				}
			}
			expect("[0 1]")

			Administer(t, nodes[0]).SeekTo("workers", 1) // a record that fails again after a seek is a new letter
			_, c := goClient(t, nodes...)
			fetchJobs(t, joinWorkers(t, c), 1)[0].Reject("again")
			expect("[0 1 1]")
		})
	}
}

// Dead letters are published again once each, through any node, also if a node has ended before it noted that.
func TestRedrive(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	jobs, dead := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"}), CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"})
	leader := LeaderOf(t, nodes, jobs)
	Publish(t, leader, jobs, Values("jobs.new", 6, "%d")...)
	Publish(t, LeaderOf(t, nodes, dead), dead, Message{Subject: "dead.jobs", Key: "", Value: "no letter"})
	config := queueOf("jobs.>")
	config.DeadLetter = "dead.jobs"
	p := ConnectConsumer(t, leader)
	corr := p.Consume(wire.StreamInfo{ID: jobs.ID}, 0, "workers", "a", config)
	p.Delivered(corr, 6)
	for i := range uint64(6) {
		p.Send((&wire.Consumed{Stream: jobs.ID, Offset: i, Count: 1, Outcome: wire.OutcomeReject, Reason: []string{"even number", "odd number"}[i%2]}).AppendTo(nil, corr))
	}
	Eventually(t, "all jobs are dead letters", func() bool { return len(FetchAll(t, leader, dead)) == 7 })
	p.Conn.Close()

	ask := api.Redrive{Consumer: "workers", Filters: config.Filters, DeadLetter: "dead.jobs", Count: 100}
	redrive := func(what string, r api.Redrive, want int, all string) api.Redriven {
		t.Helper()
		got, err := nodes[2].Consumers.Redrive(t.Context(), r)
		if err != nil || got.Published != want {
			t.Errorf("%s: %+v, %v; want %d published", what, got, err, want)
		}
		if got := fmt.Sprint(FetchAll(t, leader, jobs)); got != "[0 1 2 3 4 5"+all+"]" {
			t.Errorf("%s: the jobs are %s", what, got)
		}
		return got
	}
	check := ask
	check.Check = true
	if got := redrive("only a look", check, 0, ""); fmt.Sprint(got.Letters) != "[{even number jobs.new false false 3} {odd number jobs.new false false 3}]" {
		t.Errorf("the letters are %+v", got.Letters)
	}
	some := ask
	some.Reason, some.Count = "odd", 2
	redrive("two with a reason", some, 2, " 1 3")
	redrive("the last of them", some, 1, " 1 3 5")
	redrive("no more of them", some, 0, " 1 3 5")
	other := ask
	other.Subject = "jobs.old.>"
	redrive("another subject", other, 0, " 1 3 5")
	foreign := ask
	foreign.Filters = []string{"mails.>"}
	redrive("letters with subjects that the queue does not get", foreign, 0, " 1 3 5")

	a := consume.Of(LeaderOf(t, nodes, dead).Replicas.Partitions.All()[replica.Key{Stream: dead.ID, Number: 0}])
	forget := func() {
		t.Helper()
		id := a.States("workers" + api.RedriveSuffix)[0].ID
		if err := a.Command(func(c *consumers.Commands) { c.Remove(id) }); err != nil {
			t.Fatal(err)
		}
	}
	forget()
	redrive("after a kill", ask, 6, " 1 3 5 0 2 4")
	forget()
	redrive("after another kill", ask, 6, " 1 3 5 0 2 4")
	redrive("when all are done", ask, 0, " 1 3 5 0 2 4")
}

// An operator rejects records through a node that does not lead: one that waits for its key, the one that fails, and one while no worker runs.
func TestRejectRecord(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	jobs, dead := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"}), CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"})
	leader, info := LeaderOf(t, nodes, jobs), wire.StreamInfo{ID: jobs.ID}
	Publish(t, leader, jobs, Message{Subject: "jobs.mail", Key: "k", Value: "0"}, Message{Subject: "jobs.mail", Key: "k", Value: "1"}, Message{Subject: "jobs.mail", Key: "k", Value: "2"}, Message{Subject: "jobs.secret", Key: "", Value: "3"})
	config := queueOf("jobs.mail")
	config.DeadLetter = "dead.jobs"
	p := ConnectConsumer(t, leader)
	corr := p.Consume(info, 0, "workers", "a", config)
	p.Delivered(corr, 1)
	p.PutOff(corr, info, 0)
	p.Settled(1)
	other := nodes[0]
	if other == leader {
		other = nodes[1]
	}
	a := Administer(t, other)
	reject := func(offset uint64, preview bool) (*adminv1.RejectRecordResponse, error) {
		return adminv1.NewQueueServiceClient(a.Conn).RejectRecord(a.Ctx, &adminv1.RejectRecordRequest{Consumer: "workers", Offset: offset, ValidateOnly: preview})
	}
	if got, err := reject(0, true); err != nil || got.Subject != "jobs.mail" || got.Deliveries != 1 || got.DeadLetter != "dead.jobs" {
		t.Fatalf("the preview: %v, %v", got, err)
	}
	for _, offset := range []uint64{1, 0} {
		if _, err := reject(offset, false); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := p.Delivered(corr, 1); got[0].Offset != 2 {
		t.Errorf("then comes %v", got)
	}
	p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.Want(wire.OpOK)
	if _, err := reject(2, false); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []uint64{0, 3, 4} { // finished, not of this queue, not there
		_, err := reject(offset, false)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	if got := fmt.Sprint(FetchAll(t, leader, dead)); got != "[1 0 2]" {
		t.Errorf("the dead letters are %s", got)
	}
}
