package consume_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// restoreEmpty replaces a stream by an empty one with the same number, as a restore does.
func restoreEmpty(t *testing.T, n *node.Node, st *catalog.Stream) *catalog.Stream {
	t.Helper()
	_, c := goClient(t, n)
	if err := c.DeleteStream(t.Context(), st.Name, true); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the number is free", func() bool { return n.Catalog.State().Purged[st.ID] == nil })
	CreateOn(t, n, catalog.StreamSpec{Name: st.Name, ID: st.ID, Restoring: true})
	again, err := Operator(n).UpdateStream(t.Context(), st.Name, catalog.StreamUpdate{Restored: true}, false)
	if err != nil || again.ID != st.ID {
		t.Fatalf("restored %+v, %v; want number %d", again, err, st.ID)
	}
	return again
}

// A restored stream repeats its number, its offsets and the IDs of its consumers. That makes neither a dead letter nor
// a redriven job a duplicate.
func TestDeadLettersAfterRestore(t *testing.T) {
	for restored, want := range map[string]string{"jobs": "[b b]", "dead": "[a a b b]"} {
		t.Run(restored, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			streams := make(map[string]*catalog.Stream)
			for _, name := range []string{"jobs", "dead"} {
				streams[name] = CreateOn(t, n, catalog.StreamSpec{Name: name})
			}
			rejectAndRedrive := func(value string) {
				t.Helper()
				_, c := goClient(t, n)
				ack, err := c.Publish(t.Context(), client.Message{Subject: "jobs", Value: []byte(value), Time: time.Unix(1, 0)})
				if err != nil {
					t.Fatal(err)
				}
				q := joinWorkers(t, c, client.DeadLetter("dead"))
				defer q.Close()
				fetchJobs(t, q, 1)[0].Reject("no")
				Eventually(t, "the job is finished", func() bool { return stateOf(n, streams["jobs"].ID, "workers").Floor > ack.Offset })
				got, err := n.Consumers.Redrive(t.Context(), api.Redrive{Consumer: "workers", Filters: []string{"jobs"}, DeadLetter: "dead", Count: 9})
				if err != nil || got.Published != 1 {
					t.Fatalf("redrive of %s: %+v, %v; want 1 published", value, got, err)
				}
			}
			rejectAndRedrive("a")
			Administer(t, n).SeekTo("workers", 2)
			streams[restored] = restoreEmpty(t, n, streams[restored])
			rejectAndRedrive("b")
			if got := fmt.Sprint(FetchAll(t, n, streams["jobs"])); got != want {
				t.Errorf("the jobs are %s, want %s", got, want)
			}
		})
	}
}
