package consume_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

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
	if got := redrive("only a look", check, 0, ""); fmt.Sprint(got.Letters) != "[{even number jobs.new 3} {odd number jobs.new 3}]" {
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
		if err := a.Command(func(c *consumers.Commands) { c.Remove(a.State().Consumer("workers" + api.RedriveSuffix).ID) }); err != nil {
			t.Fatal(err)
		}
	}
	forget()
	redrive("after a kill", ask, 6, " 1 3 5 0 2 4")
	forget()
	redrive("after another kill", ask, 6, " 1 3 5 0 2 4")
	redrive("when all are done", ask, 0, " 1 3 5 0 2 4")
}

// A redrive says once that dead letters are lost, and the next one publishes the others.
func TestRedriveTellsOfLostLetters(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.HotMemory = 1 })
	jobs, dead := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"}), CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	Publish(t, n, jobs, Values("jobs.new", 4, "job %d")...)
	config := queueOf("jobs.>")
	config.DeadLetter = "dead.jobs"
	p := ConnectConsumer(t, n)
	corr := p.Consume(wire.StreamInfo{ID: jobs.ID}, 0, "workers", "a", config)
	p.Delivered(corr, 4)
	harm := func(st *catalog.Stream, value string) {
		if err := ReplicaOn(t, n, st).Raft.Log().Roll(); err != nil {
			t.Fatal(err)
		}
		Harm(t, n, ReplicaOn(t, n, st), value)
	}

	// A job that is lost cannot become a dead letter. The worker is told, and the later ones do not wait for it.
	harm(jobs, "job 0")
	p.Send((&wire.Consumed{Stream: jobs.ID, Count: 4, Outcome: wire.OutcomeReject, Reason: "no"}).AppendTo(nil, corr))
	if e := p.Refused(wire.CodeDataLoss); e.Value != 1 {
		t.Errorf("%+v", e)
	}
	Eventually(t, "the other jobs are dead letters", func() bool { return ReplicaOn(t, n, dead).High() == 3 })
	p.Conn.Close()

	harm(dead, "job 2")
	ask := api.Redrive{Consumer: "workers", Filters: config.Filters, DeadLetter: "dead.jobs", Count: 100}
	if got, err := n.Consumers.Redrive(t.Context(), ask); got.Published != 1 || err == nil || !strings.Contains(err.Error(), "offsets 1 to 1 are corrupt") {
		t.Errorf("the first redrive: %+v, %v", got, err)
	}
	if got, err := n.Consumers.Redrive(t.Context(), ask); got.Published != 1 || err != nil {
		t.Errorf("the second redrive: %+v, %v", got, err)
	}
}
