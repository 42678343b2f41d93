//go:build sim || faults

package placement_test

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/placement"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The admin API tells what a change of the nodes would move, refuses one that would lose records, and shows when everything has moved.
func TestClusterReshapedByAdmin(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	a := Administer(t, nodes[1])
	shape := adminv1.NewClusterServiceClient(a.Conn)
	one, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "one", Replicas: 1}, false)
	if err != nil {
		t.Fatal(err)
	}
	home := one.Partitions[0].Nodes[0]
	moves := func(r *adminv1.ListMovesRequest) *adminv1.ListMovesResponse {
		t.Helper()
		got, err := shape.ListMoves(a.Ctx, r)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	if got := moves(&adminv1.ListMovesRequest{}); len(got.Moves) > 0 || got.Left.Partitions+got.Left.Replicas+got.Left.Leaderships > 0 {
		t.Errorf("nothing has to move, but %v", got)
	}
	checked, err := shape.RemoveNode(a.Ctx, &adminv1.RemoveNodeRequest{Node: home, ValidateOnly: true})
	if err != nil || checked.Work.Partitions != 1 || checked.Work.Replicas != 1 {
		t.Errorf("to remove node %d would move %v, %v", home, checked, err)
	}
	if nodes[1].Catalog.State().Nodes[home].Removing {
		t.Error("the check has begun to remove the node")
	}
	drained, err := shape.DrainNode(a.Ctx, &adminv1.DrainNodeRequest{Node: home})
	if err != nil || len(drained.OnlyHere) != 1 || drained.OnlyHere[0] != "one" {
		t.Errorf("drained: %v, %v", drained, err)
	}
	if _, err := shape.UndrainNode(a.Ctx, &adminv1.UndrainNodeRequest{Node: home}); err != nil {
		t.Error(err)
	}

	updated, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "one", Replicas: 3}, ValidateOnly: true})
	if err != nil || updated.Work.Replicas != 2 || nodes[1].Catalog.State().Stream("one").Replicas != 1 {
		t.Errorf("three replicas would need %v, %v", updated, err)
	}
	if _, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "one", Replicas: 3}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the stream has three replicas", func() bool { return moves(&adminv1.ListMovesRequest{Stream: "one"}).Left.Partitions == 0 })
	if p := nodes[1].Catalog.State().Stream("one").Partitions[0]; len(p.Nodes) != 3 || p.Target != nil {
		t.Errorf("nothing is left to move, but the partition is %+v", p)
	}

	_, err = shape.RemoveNode(a.Ctx, &adminv1.RemoveNodeRequest{Node: home})
	a.Refused(err, codes.FailedPrecondition, "UNSAFE_CHANGE")
	if err == nil || !strings.Contains(err.Error(), "tidewire stream edit one --replicas 2") {
		t.Errorf("the refusal does not say what helps: %v", err)
	}
	_, err = shape.RemoveNode(a.Ctx, &adminv1.RemoveNodeRequest{Node: 9})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	_, err = shape.RemoveNode(a.Ctx, &adminv1.RemoveNodeRequest{Node: home, Successor: home})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
}

// A node that alone could lead a partition cannot be drained. A rebalance ends when the new replicas vote and the preferred leaders lead.
func TestDrainAndRebalanceByAdmin(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4)
	a := Administer(t, nodes[1])
	shape := adminv1.NewClusterServiceClient(a.Conn)
	drain := func(node uint64) error {
		_, err := shape.DrainNode(a.Ctx, &adminv1.DrainNodeRequest{Node: node})
		return err
	}
	if err := drain(4); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a", "b", "c", "d"} { // none gets a replica on node 4
		if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: name, Replicas: 3}, false); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := shape.UndrainNode(a.Ctx, &adminv1.UndrainNodeRequest{Node: 4}); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(drain(1), drain(2)); err != nil {
		t.Fatal(err)
	}
	err := drain(3)
	a.Refused(err, codes.FailedPrecondition, "UNSAFE_CHANGE")
	if err == nil || !strings.Contains(err.Error(), "(1, 2): undrain one of them first") {
		t.Errorf("the refusal does not say what helps: %v", err)
	}
	for node := range uint64(2) {
		if _, err := shape.UndrainNode(a.Ctx, &adminv1.UndrainNodeRequest{Node: node + 1}); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := shape.Rebalance(a.Ctx, &adminv1.RebalanceRequest{}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the rebalance ends", func() bool { return !nodes[1].Catalog.State().Rebalance })
	state := nodes[1].Catalog.State()
	if !placement.RebalanceDone(state, nodes[1].Placer.Statuses(t.Context(), state)) {
		t.Error("the rebalance has ended, but not all replicas vote, or not all preferred leaders lead")
	}
}

// The catalog prefers each node equally often, so it has nothing to change. The leaderships go back all the same.
func TestRebalanceAfterATransfer(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	a := Administer(t, nodes[1])
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "s", Partitions: 3, Replicas: 3}, false)
	if err != nil {
		t.Fatal(err)
	}
	inPlace := func() bool {
		state := nodes[1].Catalog.State()
		return state.Stream("s") != nil && placement.RebalanceDone(state, nodes[1].Placer.Statuses(t.Context(), state))
	}
	Eventually(t, "node 1 leads all partitions", func() bool {
		moved, err := nodes[1].Placer.Transfer(t.Context(), api.TransferRequest{Stream: st, To: 1})
		return moved == 0 && err == nil && !inPlace()
	})
	if _, err := adminv1.NewClusterServiceClient(a.Conn).Rebalance(a.Ctx, &adminv1.RebalanceRequest{}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "each node leads one partition", inPlace)
}

func TestTransferToNodeThatIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	StopNode(t, nodes[2])
	_, err := nodes[0].Placer.Transfer(t.Context(), api.TransferRequest{Stream: st, To: nodes[2].Identity.Node})
	if !errors.Is(err, catalog.ErrUnsafe) || !strings.Contains(err.Error(), "does not answer") {
		t.Errorf("got %v", err)
	}
}
