package admin

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// empty is a node without streams.
type empty struct{ Node }

func (empty) Authorize(*auth.Identity, auth.Action, string) error { return nil }
func (empty) State() *cluster.State                               { return &cluster.State{} }

// serve runs a server for an empty node of a cluster, and connects to it.
func serve(t *testing.T, c Cluster) *grpc.ClientConn {
	t.Helper()
	s := New(Config{Logger: zap.NewNop(), Node: empty{}, Cluster: c, Metrics: telemetry.New(telemetry.Config{})})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		conn.Close()
		s.Stop(context.Background())
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return conn
}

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
	conn := serve(t, nil)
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
	conn := serve(t, c)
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

func TestTransferLeadership(t *testing.T) {
	c := &three{}
	conn := serve(t, c)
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
}
