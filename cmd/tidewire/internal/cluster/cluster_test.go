package cluster

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestShowCluster(t *testing.T) {
	heard := timestamppb.New(time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC))
	down := diagnose.Findings{{Level: diagnose.LevelProblem, Kind: "node-down", About: "node 3",
		What: "Node 3 at 10.0.0.3:7420 has not answered yet."}}
	c := toClusterJSON(&adminv1.Cluster{Id: "0123456789abcdef0123456789abcdef", Quorum: 2, Nodes: []*adminv1.Member{
		{Id: 1, Incarnation: 1, Address: "10.0.0.1:7420", Role: "leader", Reachable: true, HeardTime: heard, Version: "1.0", Partitions: 8, Leads: 5, Disk: &adminv1.Disk{TotalBytes: 2 << 30, FreeBytes: 1 << 30}},
		{Id: 2, Incarnation: 1, Address: "10.0.0.2:7420", Role: "voter", Reachable: true, HeardTime: heard, Version: "1.0", Partitions: 8, Leads: 3, Lag: 12, Disk: &adminv1.Disk{TotalBytes: 2 << 30, FreeBytes: 1 << 30}},
		{Id: 3, Incarnation: 2, Address: "10.0.0.3:7420", Role: "voter", Partitions: 8, Lag: 12345},
	}, Problems: []string{down[0].Text()}, Findings: down.Proto()}, &adminv1.ListMovesResponse{})
	moving := toClusterJSON(&adminv1.Cluster{Id: "0123456789abcdef0123456789abcdef", Quorum: 2, Nodes: []*adminv1.Member{
		{Id: 1, Address: "10.0.0.1:7420", Role: "leader", Reachable: true, Drained: true},
		{Id: 2, Address: "10.0.0.2:7420", Role: "voter", Reachable: true, Removing: true, Successor: 4},
	}}, &adminv1.ListMovesResponse{Left: &adminv1.Work{Partitions: 9, Replicas: 8, Bytes: 9 << 30}, Moves: []*adminv1.Move{
		{Stream: "logs", Partition: 3, From: []uint64{2}},
		{Stream: "orders", From: []uint64{2}, To: []uint64{4}, Bytes: 3 << 30, CopiedBytes: 1 << 30, BytesPerSecond: 64 << 20},
		{Stream: "orders", Partition: 1, To: []uint64{4, 5}, Bytes: 3 << 30, WaitsFor: "node 5 does not answer: start it"},
	}})
	clitest.Golden(t, "cluster.txt", printed(func(a *cli.App) { showCluster(a, &c, false) })+"\nwide:\n"+printed(func(a *cli.App) { showCluster(a, &c, true) })+
		"\nwhile replicas move:\n"+printed(func(a *cli.App) { showCluster(a, &moving, false) }))
	if c.stable() || moving.stable() {
		t.Error("a cluster with a problem, or with moves, counts as settled")
	}
}

func TestTransferred(t *testing.T) {
	for _, x := range []struct {
		stream string
		moved  uint32
		want   string
	}{
		{"orders", 1, "1 leadership moved"},
		{"", 4, "4 leaderships moved: node 2 leads no partition"},
		{"", 0, "nothing had to move"},
	} {
		if got := describeTransfer(&adminv1.TransferLeadershipRequest{Stream: x.stream, From: 2}, x.moved); got != x.want {
			t.Errorf("it says %q, want %q", got, x.want)
		}
	}
}
