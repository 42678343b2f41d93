package moves

import (
	"strings"
	"testing"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestAdvance(t *testing.T) {
	var a tracker
	a.update(nil, WorkJSON{Partitions: 4, Replicas: 4, Bytes: 4 << 30}, nil)
	a.samples[0].at = a.samples[0].at.Add(-2 * time.Second)
	a.update(nil, WorkJSON{Partitions: 3, Replicas: 3, Bytes: 3 << 30}, []*adminv1.Move{{Stream: "orders", Partition: 2, WaitsFor: "start node 4"}})
	done, text := a.status()
	if share := float64(done) / float64(a.total); share < 0.2 || share > 0.3 {
		t.Errorf("%.2f is done", share)
	}
	for _, want := range []string{"1 of 4 replicas, 3.00 GiB left, ", " MiB/s; orders, partition 2: start node 4"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}

// While nothing is copied, the command says what the cluster waits for.
func TestAdvanceSaysWhyNothingMoves(t *testing.T) {
	nodes := func(change func(n []*adminv1.Member)) *adminv1.Cluster {
		all := []*adminv1.Member{{Id: 1, Role: "leader", Reachable: true}, {Id: 2, Reachable: true}, {Id: 3, Reachable: true}}
		change(all)
		return &adminv1.Cluster{Nodes: all}
	}
	removing := []*adminv1.Move{{Stream: "orders", From: []uint64{3}}}
	for want, x := range map[string]struct {
		now   *adminv1.Cluster
		left  WorkJSON
		moves []*adminv1.Move
	}{
		"elect a leader":                {nodes(func(n []*adminv1.Member) { n[0].Role = "" }), WorkJSON{Replicas: 1}, nil},
		"these do not answer: 2":        {nodes(func(n []*adminv1.Member) { n[1].Reachable = false }), WorkJSON{Replicas: 1}, nil},
		"removing the old replicas":     {nodes(func([]*adminv1.Member) {}), WorkJSON{Partitions: 1}, removing},
		"waiting for node 3 to leave":   {nodes(func(n []*adminv1.Member) { n[2].Removing = true }), WorkJSON{}, nil},
		"waiting for other replicas th": {nodes(func([]*adminv1.Member) {}), WorkJSON{Leaderships: 1}, nil},
	} {
		var a tracker
		a.update(x.now, x.left, x.moves)
		if _, text := a.status(); strings.Contains(text, want) {
			t.Errorf("it gives a reason at once: %q", text)
		}
		a.changed = a.changed.Add(-time.Minute)
		a.update(x.now, x.left, x.moves)
		if _, text := a.status(); !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}
