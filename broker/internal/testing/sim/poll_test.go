//go:build sim

package sim

import (
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestFetchWithoutWaitBesideASilentNode(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 3, Replicas: 1})
	c := w.connect()
	for range 30 {
		must(c.Publish(w.ctx, client.Message{Subject: "a", Placement: client.ToPartition(0)}))
	}
	q := must(c.Queue(w.ctx, "workers", "a", client.JoinAll()))
	w.machines[w.leader("a").id%3].cutPower()
	if jobs := must(q.Fetch(w.ctx, 30, 0)); len(jobs) != 30 {
		t.Errorf("Fetch returns %d of the 30 jobs that are ready", len(jobs))
	}
}
