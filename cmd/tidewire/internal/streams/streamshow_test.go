package streams

import (
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A full stream with discard: new keeps its oldest records, not its newest.
func TestShowDiscardNew(t *testing.T) {
	s := &adminv1.Stream{Name: "jobs", Replicas: 1, KeepsWhenFull: true, Retention: &adminv1.Retention{MaxRecords: 10}}
	st, j := streamops.FromAdmin(s), streamops.AdminJSON(s)
	const want = "everything (discard: new refuses NATS publishes at 10 records)"
	if got := printed(func(a *cli.App) { showStream(a, &st, &j, false) }); !strings.Contains(got, want) {
		t.Errorf("want %q in:\n%s", want, got)
	}
}

// A stream with several replicas shows where they are and what they lack.
func TestShowReplicas(t *testing.T) {
	st := client.Stream{Name: "orders", Subjects: []string{"orders"}, Replicas: 3, Partitions: []client.Partition{
		{Leader: 2, LeaderAddress: "10.0.0.2:7420", HighWatermark: 100}, {Number: 1}}}
	j := streamops.ToJSON(&st)
	j.SetExact(&adminv1.Stream{PartitionStates: []*adminv1.Partition{{RecordsExact: true}}})
	j.Partitions[0].Replicas = []streamops.ReplicaJSON{{Node: 2, Role: "leader", Reachable: true, Next: 100, Lag: 0}, {Node: 1, Role: "voter", Reachable: true, Next: 93, Lag: 7}, {Node: 3, Role: "voter", Reachable: false, Next: 0, Lag: 100}}
	j.Partitions[1].Replicas = []streamops.ReplicaJSON{{Node: 3}, {Node: 1}, {Node: 2}}
	clitest.Golden(t, "replicas.txt", printed(func(a *cli.App) { showStream(a, &st, &j, false) }))
}
