package consume_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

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
