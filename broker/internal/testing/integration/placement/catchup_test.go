//go:build sim

package placement_test

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A node that has started is ready for a restart of the next one only when its replicas have what the leaders have.
func TestReadyReplicas(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false)
	if err != nil {
		t.Fatal(err)
	}
	n := nodes[2]
	answer := func(page string) error {
		r, err := http.Get(fmt.Sprintf("http://%s%s", n.Addr(), page))
		if err == nil && r.Body.Close() == nil && r.StatusCode != http.StatusOK {
			err = errors.New(r.Status)
		}
		return err
	}
	group := st.Partitions[0].Group
	Eventually(t, "the node has ended its own comparisons", func() bool { return n.Placer.CheckReplicas() == nil })
	Eventually(t, "the replica votes, and the node knows its leader", func() bool {
		return len(n.Placer.CompareReplicas(map[uint64]uint64{group: 0})) == 1 && n.Placer.CheckReplicas() == nil && answer("/readyz") == nil
	})
	if err := answer("/readyz?replicas"); err != nil {
		t.Errorf("nothing is missing: %v", err)
	}
	n.Placer.CompareReplicas(map[uint64]uint64{group: 5}) // as if the leader had had five records
	if answer("/readyz?replicas") == nil {
		t.Error("the replica lacks five records, and the node says that it has caught up")
	}
	if err := answer("/readyz"); err != nil {
		t.Errorf("a replica that lags must not take the node from its clients: %v", err)
	}
}
