//go:build sim || faults

package placement_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
)

// quickAutopilot has the autopilot wait only a second for a node. The nodes share a disk, and it must not matter how full that is.
func quickAutopilot(c *env.Config) { c.AutopilotDownAfter, c.AutopilotFill = time.Second, 1 }

func votes(n *node.Node, server raft.ServerID) bool {
	return slices.ContainsFunc(n.Catalog.Group().Members(), func(m raft.Member) bool { return m.Server == server && m.Voter })
}

// By default the autopilot only says what it would do about a node that is down. When it is on, the replica and the vote go to the spare node.
func TestAutopilotReplacesVoter(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, quickAutopilot) // these vote, and get the replicas
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	nodes = append(nodes, StartNode(t, t.TempDir(), InCluster(nodes[0]), quickAutopilot))
	AwaitPlace(t, nodes, st, 1, 2, 3)
	Publish(t, LeaderOf(t, nodes[:3], st), st, Values("s", 3, "%d")...)
	a := Administer(t, nodes[3]) // it does not vote, so it does not lead the catalog
	pilot := adminv1.NewAutopilotServiceClient(a.Conn)
	dir := nodes[2].Config().DataDir
	StopNode(t, nodes[2])

	Eventually(t, "why says what the autopilot would do", func() bool {
		return slices.ContainsFunc(Examined(t, nodes[3]).Why(diagnose.Target{}).Findings, func(f diagnose.Finding) bool {
			return f.Kind == "autopilot-would" && f.About == "node 3" && strings.Contains(f.Why, "would move 1 replica") && strings.Contains(f.Why, "to node 4")
		})
	})
	if s := nodes[0].Catalog.State(); s.Autopilot != nil || !votes(nodes[0], "3.1") || slices.Contains(s.Stream("s").Partitions[0].Nodes, 4) {
		t.Fatalf("the advice has changed something: %+v", s)
	}
	_, err := pilot.SetAutopilot(a.Ctx, &adminv1.SetAutopilotRequest{Mode: "yes"})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")

	Eventually(t, "the autopilot is on", func() bool {
		_, err := pilot.SetAutopilot(a.Ctx, &adminv1.SetAutopilotRequest{Mode: "on"})
		return err == nil
	})
	Eventually(t, "node 4 has the vote and the replica of node 3", func() bool {
		p := nodes[3].Catalog.State().Stream("s").Partitions[0]
		return votes(nodes[0], "4.1") && !votes(nodes[0], "3.1") && p.Target == nil && slices.Contains(p.Nodes, 4) && !slices.Contains(p.Nodes, 3)
	})
	got, err := pilot.GetAutopilot(a.Ctx, &adminv1.GetAutopilotRequest{})
	if err != nil || !slices.ContainsFunc(got.Actions, func(s *adminv1.AutopilotStep) bool {
		return s.Kind == "node-down" && s.Node == 3 && len(s.Moves) == 1 && s.Moves[0].Stream == "s"
	}) {
		t.Errorf("the autopilot tells %v, %v", got, err)
	}

	nodes[2] = StartNode(t, dir, InCluster(nodes[0]), quickAutopilot)
	Eventually(t, "node 3 is back", func() bool { return !nodes[0].Catalog.State().Mark(3).Lost })
	AwaitPlace(t, nodes, st, 1, 2, 4)
	if got := FetchAll(t, nodes[3], st); len(got) != 3 {
		t.Errorf("node 4 has %q", got)
	}
}

// A move that an operator has asked for gives up a node that stops or fills, although the autopilot is not on. It then finds another node.
func TestMoveGivesUpTarget(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(*testing.T, *node.Node){"stops": func(t *testing.T, n *node.Node) { StopNode(t, n) }, "fills": FillDisk} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := StartCluster(t, 3, quickAutopilot, func(c *env.Config) { c.MoveRate = 1 })
			st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Subjects: []string{"orders.>"}, Replicas: 1})
			AwaitPlace(t, nodes, st, 1)
			count := PublishMany(t, LeaderOf(t, nodes[:1], st), 0, 20_000)
			two := uint8(2)
			if _, err := nodes[0].Catalog.UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Replicas: &two}); err != nil {
				t.Fatal(err)
			}
			at := func() catalog.Partition { return nodes[0].Catalog.State().Stream("orders").Partitions[0] }
			Eventually(t, "a node gets the replica", func() bool { return at().Target != nil })
			first, other := nodes[1], nodes[2]
			if !slices.Contains(at().Target, 2) {
				first, other = other, first
			}
			harm(t, first)
			Eventually(t, "the other node gets it instead", func() bool { return slices.Contains(at().Target, other.Identity.Node) })
			nodes[0].Replicas.MoveRate.SetRate(-1)
			AwaitPlace(t, []*node.Node{nodes[0], other}, st, 1, other.Identity.Node)
			CheckAll(t, other, st, count)
		})
	}
}
