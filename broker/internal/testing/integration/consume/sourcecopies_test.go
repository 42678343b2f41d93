package consume_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A job finishes after a backup has saved its queue, and before it saves the sources.
func TestHoldKeepsResultsOfFinishedJobs(t *testing.T) {
	b := startBooks(t)
	unheld := CreateOn(t, b.node, catalog.StreamSpec{Name: "unheld"})
	operator := Operator(b.node)
	const begin, end = false, true
	_, err := operator.HoldSources(b.ctx, "backup", []string{"ledger"}, begin)
	b.must(err)
	b.add("", "job", 0)
	b.join()
	b.must(b.next("job").Forward(b.ctx, entries("debit")[0], client.Message{Subject: "unheld"}))
	Eventually(t, "the other stream has forgotten the job", func() bool {
		b.node.Consumers.SourcesDue()
		pins, _ := ReplicaOn(t, b.node, unheld).Raft.Pins()
		return pins == 0
	})
	saved, err := operator.SaveSources(b.ctx, b.ledger.ID, 0, "")
	if err != nil || len(saved.Page) != 1 || len(saved.Page[0].Pins) != 1 {
		t.Fatalf("saved %+v: %v", saved, err)
	}
	if broken, err := operator.HoldSources(b.ctx, "backup", nil, end); broken || err != nil {
		t.Fatalf("the hold is broken: %v", err)
	}
	b.awaitPins(1, 0)
	if broken, err := operator.HoldSources(b.ctx, "backup", nil, end); !broken || err != nil {
		t.Errorf("a hold that the node lacks is not broken: %v", err)
	}
}
