package admin

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// three is a cluster of three nodes. It records the transfers for which it is asked.
type three struct {
	Mover // nil: its methods panic
	info  ClusterInfo
	asked TransferRequest
}

func (c *three) Cluster(context.Context) (ClusterInfo, error) { return c.info, nil }

func (c *three) Transfer(_ context.Context, r TransferRequest) (int, error) {
	c.asked = r
	return 2, nil
}

func (c *three) Replicas(context.Context, *cluster.Stream) [][]Replica { return nil }

func TestClusterOfOneThatCannotTell(t *testing.T) {
	conn, _ := serve(t, &broken{}, telemetry.New(telemetry.Config{}))
	_, err := adminv1.NewClusterServiceClient(conn).GetCluster(t.Context(), &adminv1.GetClusterRequest{})
	if status.Code(err) != codes.FailedPrecondition {
		t.Error(err)
	}
}

func TestGetCluster(t *testing.T) {
	heard := time.Unix(1_700_000_000, 0)
	c := &three{info: ClusterInfo{ID: "c0ffee", Nodes: []Member{
		{ID: 3, Address: "c:7420", Role: RoleVoter},
		{ID: 1, Address: "a:7420", Role: RoleLeader, Reachable: true, Heard: heard, Leads: 2, DiskTotal: 10, DiskFree: 4},
		{ID: 2, Address: "b:7420", Role: RoleVoter, Reachable: true, Lag: 7},
	}}}
	conn, _ := serve(t, &broken{}, telemetry.New(telemetry.Config{}), func(s *Server) { s.cfg.Cluster = c })
	r, err := adminv1.NewClusterServiceClient(conn).GetCluster(t.Context(), &adminv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	got := r.Cluster
	if got.Id != "c0ffee" || got.Quorum != 2 || len(got.Nodes) != 3 || got.Nodes[0].Id != 1 || got.Nodes[0].Leads != 2 || got.Nodes[0].Disk.FreeBytes != 4 ||
		!got.Nodes[0].HeardTime.AsTime().Equal(heard) || got.Nodes[1].Lag != 7 || got.Nodes[2].HeardTime != nil || got.Nodes[2].Disk != nil {
		t.Error(got)
	}
	if len(got.Problems) != 1 || !strings.HasPrefix(got.Problems[0], "Node 3 at c:7420 has not answered yet") {
		t.Errorf("problems: %q", got.Problems)
	}
}

func TestProblems(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	nodes := func(up ...bool) (all []Member) {
		for i, reachable := range up {
			all = append(all, Member{ID: uint64(i + 1), Address: "a:7420", Role: RoleVoter, Reachable: reachable, Heard: now.Add(-12 * time.Second)})
		}
		return all
	}
	for name, tc := range map[string]struct {
		nodes []Member
		want  []string // the beginning of each problem
	}{
		"one":            {nodes(true), nil},
		"two":            {nodes(true, true), []string{"The cluster has two nodes"}},
		"three":          {nodes(true, true, true), nil},
		"one of 3 down":  {nodes(true, false, true), []string{"Node 2 at a:7420 has not answered for 12s"}},
		"two of 3 down":  {nodes(true, false, false), []string{"Streams cannot be created", "Node 2", "Node 3"}},
		"joining":        {append(nodes(true, true), Member{ID: 3, Role: RoleLearner, Reachable: true}), []string{"Only 2 of the 3 nodes"}},
		"four":           {append(nodes(true, true, true), Member{ID: 4, Role: RoleLearner, Reachable: true}), nil},
		"one far behind": {[]Member{{ID: 1, Reachable: true}, {ID: 2, Reachable: true, Lag: muchLag}, {ID: 3, Reachable: true, Lag: muchLag - 1}}, []string{"Node 2 still lacks 100000 records"}},
	} {
		got := problemTexts(problems(&ClusterInfo{Nodes: tc.nodes}, nil, now))
		if !slices.EqualFunc(got, tc.want, strings.HasPrefix) {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestTransferLeadership(t *testing.T) {
	c := &three{}
	conn, _ := serve(t, &broken{}, telemetry.New(telemetry.Config{}), func(s *Server) { s.cfg.Cluster = c })
	client := adminv1.NewClusterServiceClient(conn)
	for _, tc := range []struct {
		ask  *adminv1.TransferLeadershipRequest
		want codes.Code
	}{
		{&adminv1.TransferLeadershipRequest{}, codes.InvalidArgument},
		{&adminv1.TransferLeadershipRequest{Partitions: []uint32{1}, From: 1}, codes.InvalidArgument},
		{&adminv1.TransferLeadershipRequest{From: 1, To: 1}, codes.InvalidArgument},
		{&adminv1.TransferLeadershipRequest{From: 3, To: 1}, codes.OK},
	} {
		if _, err := client.TransferLeadership(t.Context(), tc.ask); status.Code(err) != tc.want {
			t.Errorf("%v: %v", tc.ask, err)
		}
	}
	if c.asked.From != 3 || c.asked.To != 1 || c.asked.Stream != nil {
		t.Errorf("asked for %+v", c.asked)
	}

	orders := &cluster.Stream{Name: "orders", Partitions: []cluster.Partition{{Nodes: []uint64{1, 2}}, {Nodes: []uint64{2, 3}}}}
	for _, tc := range []struct {
		partitions []uint32
		to         uint64
		ok         bool
	}{{nil, 0, true}, {nil, 2, true}, {nil, 3, false}, {[]uint32{1}, 3, true}, {[]uint32{2}, 0, false}} {
		if err := movable(&TransferRequest{Stream: orders, Partitions: tc.partitions, To: tc.to}); (err == nil) != tc.ok {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

// A node that has not copied everything yet is named, as stopping another one could leave no majority.
func TestProblemsOfStreams(t *testing.T) {
	on := cluster.Partition{Nodes: []uint64{1, 2, 3}}
	streams := []*cluster.Stream{{Name: "orders", Partitions: []cluster.Partition{on, on}}}
	nodes := []Member{{ID: 1, Reachable: true, Votes: 2}, {ID: 2, Reachable: true, Votes: 1}, {ID: 3, Reachable: true, Votes: 2}}
	if got := problemTexts(problems(&ClusterInfo{Nodes: nodes}, streams, time.Now())); len(got) != 1 || !strings.HasPrefix(got[0], "Node 2 still copies 1 of its 2 partitions") {
		t.Errorf("while a replica is copied: %q", got)
	}
	nodes[1].Votes = 2
	leaderless := map[uint64]bool{0: true}
	if got := problemTexts(problems(&ClusterInfo{Nodes: nodes, Leaderless: leaderless}, streams, time.Now())); len(got) != 1 || !strings.HasPrefix(got[0], "Some partitions have no leader yet") || !strings.Contains(got[0], "Streams: orders.") {
		t.Errorf("before the election: %q", got)
	}
	nodes[1].Reachable, nodes[2].Reachable = false, false
	if got := problemTexts(problems(&ClusterInfo{Nodes: nodes, Leaderless: leaderless}, streams, time.Now())); len(got) != 4 {
		t.Errorf("a partition that cannot elect a leader is named twice: %q", got)
	}
	if got := problemTexts(problems(&ClusterInfo{Nodes: nodes}, streams, time.Now())); len(got) != 4 || !strings.Contains(got[1], "Streams: orders.") {
		t.Errorf("without a majority: %q", got)
	}
}
