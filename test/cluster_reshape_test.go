//go:build long

package test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterReshape changes the nodes of a cluster under load, with the commands that an operator types. Three nodes become five, one of them
// is drained, one is replaced, and five become three. In each step, the node that leads the catalog is killed and started again.
func TestClusterReshape(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 29))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil)
	r.journal.Replicas = 0 // while a replica moves, a partition has more of them
	r.startLoad()
	r.await(50_000)

	third, fourth, fifth := r.Nodes[2], r.Add(), r.Add()
	r.reshape(0, "rebalance")

	r.reshape(2, "drain", "2")
	if n := r.nodes()[1]; n.ID != 2 || n.Leads != 0 || !n.Drained {
		t.Errorf("after the drain: %+v", n)
	}
	r.Tidewire("cluster", "undrain", "2")

	r.Add()
	r.reshape(3, "replace", "3", "--with", "6")
	r.left(third)

	r.reshape(4, "remove", "4")
	r.left(fourth)
	r.Tidewire("cluster", "remove", "5")
	r.left(fifth)

	r.Tidewire("cluster", "status", "--wait", "2m")
	v := r.finish()
	report(t, "three nodes become five, one is drained, one replaced, and five become three", r.journal, "%d records acknowledged, 0 lost", v.Acked)
}

// at returns the server with that address.
func (r *testCluster) at(address string) *harness.Server {
	r.t.Helper()
	i := slices.IndexFunc(r.Nodes, func(s *harness.Server) bool { return s.Address() == address })
	if i < 0 {
		r.t.Fatalf("no node of the test has the address %s", address)
	}
	return r.Nodes[i]
}

// reshape begins a change with a command. Then it kills the node that leads the catalog, and starts it again when the others have gone on.
// The same command then waits for the end of the change. Node leaving must pass the leadership of the catalog on; it is not killed.
func (r *testCluster) reshape(leaving uint64, args ...string) {
	r.t.Helper()
	began := time.Now()
	args = append([]string{"cluster"}, args...)
	r.Tidewire(append(slices.Clone(args), "--no-wait")...)
	leader := r.catalogLeader(leaving)
	leader.Kill()
	r.await(1000)
	r.Start(leader)
	r.Tidewire(args...)
	r.t.Logf("%v: %v", args, time.Since(began).Round(time.Millisecond))
}

// catalogLeader waits until a node other than one leads the catalog, and returns it.
func (r *testCluster) catalogLeader(not uint64) *harness.Server {
	r.t.Helper()
	for late := time.Now().Add(harness.Timeout); time.Now().Before(late); {
		for _, n := range r.nodes() {
			if n.Role == "leader" && n.ID != not {
				return r.at(n.Address)
			}
		}
	}
	r.t.Fatalf("node %d still leads the catalog", not)
	return nil
}

// left waits until the process of a node that has left the cluster ends by itself.
func (r *testCluster) left(s *harness.Server) {
	r.t.Helper()
	r.t.Logf("the node at %s has left, and ended with exit code %d", s.Address(), s.ExitCode())
	r.Nodes = r.Others(s)
}
