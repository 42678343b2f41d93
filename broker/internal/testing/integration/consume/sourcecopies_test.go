package consume_test

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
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

// Each key gets a result before the change, and then a repeat and a new one. Some keys move to a partition in which the
// consumer has finished later jobs.
func TestMorePartitionsLoseNoResult(t *testing.T) {
	b := startBooks(t)
	grow := func(n *node.Node, partitions uint32) {
		var err error
		b.ledger, err = Operator(n).UpdateStream(b.ctx, "ledger", catalog.StreamUpdate{Partitions: &partitions}, false)
		b.must(err)
	}
	const keys = 16
	results := func(kind string) (all []client.Message) {
		for key := range keys {
			all = append(all, client.Message{Subject: "ledger", Key: fmt.Append(nil, key), Value: fmt.Append(nil, kind, key)})
		}
		return all
	}
	grow(b.node, 2)
	b.add("", "stuck", 0)
	b.add("", "later", 0)
	b.join()
	if b.next("stuck").Forward(b.ctx, append(results("debit"), refusedEntry)...) == nil {
		t.Fatal("the last result is not refused")
	}
	b.must(b.next("later").Forward(b.ctx, results("later")...))
	Eventually(t, "only the stuck job has pins", func() bool {
		b.node.Consumers.SourcesDue()
		return b.node.Manager.Measure().UnfinishedResults == keys
	})
	if work := Operator(b.node).UnfinishedWork(b.ctx, b.ledger); fmt.Sprint(work) != "{[workers] 0 0 false}" {
		t.Errorf("unfinished work: %+v", work)
	}
	b.wantUnfinished(keys, 0)

	grow(b.node, 3)
	b.restart()
	b.join()
	b.must(b.next("stuck").Forward(b.ctx, append(results("debit"), results("credit")...)...))
	stored := make(map[string]int)
	for partition := range uint32(3) {
		got, err := b.Fetch(b.ctx, "ledger", partition, client.FromFirst())
		b.must(err)
		for _, r := range got.Records {
			stored[string(r.Value)]++
		}
	}
	for key := range keys {
		want := 1
		if k := fmt.Append(nil, key); wire.PartitionOf("ledger", k, 2) != wire.PartitionOf("ledger", k, 3) {
			want = 2
		}
		if debits, credits := stored[fmt.Sprint("debit", key)], stored[fmt.Sprint("credit", key)]; debits != want || credits != 1 {
			t.Errorf("key %d has %d debits and %d credits, want %d and 1", key, debits, credits, want)
		}
	}
}
