package peer_test

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Nodes with the same configuration begin one cluster, and a lost disk never makes a second one.
func TestBegin(t *testing.T) {
	certs := newAuthority(t).Dir()
	for name, change := range map[string]func(*env.Config){
		"secret": func(*env.Config) {},
		"certs":  func(c *env.Config) { c.Secret, c.Certs = "", certs },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := NewAlike(t, 3, change)
			first := a.Start(0)
			first.Waits()
			second := a.Start(1)
			second.Waits()
			if name == "secret" { // a probe must not kill a node that waits
				for path, want := range map[string]int{"/livez": 200, "/readyz": 503} {
					answer, err := http.Get("http://" + a.Addresses[0] + path)
					if err != nil {
						t.Fatal(err)
					}
					b, _ := io.ReadAll(answer.Body)
					_ = answer.Body.Close()
					if answer.StatusCode != want {
						t.Errorf("%s: %d %q, want %d", path, answer.StatusCode, b, want)
					}
				}
			}
			third := a.Start(2)
			nodes := []*node.Node{first.Ready(), second.Ready(), third.Ready()}
			began := nodes[0].Identity
			for i, n := range nodes {
				if n.Identity.ClusterHex != began.ClusterHex {
					t.Errorf("node %d is in cluster %s, the first one in %s", i, n.Identity.ClusterHex, began.ClusterHex)
				}
			}
			if _, err := Operator(nodes[1]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false); err != nil {
				t.Fatal(err)
			}

			// The first node loses its disk while the others are down.
			for i, n := range nodes {
				StopNode(t, n)
				if i == 0 {
					if err := os.RemoveAll(a.Data(0)); err != nil {
						t.Fatal(err)
					}
				}
			}
			first = a.Start(0)
			first.Waits()
			second = a.Start(1)
			third = a.Start(2)
			again := first.Ready().Identity
			if again.ClusterHex != began.ClusterHex || again.Node != began.Node || again.Incarnation != began.Incarnation+1 {
				t.Errorf("after the disk was lost, the first node is %+v; before it was %+v", again, began)
			}
			second.Ready()
			third.Ready()
			Eventually(t, "the first node knows the stream", func() bool { return first.Node.Catalog.State().Stream("orders") != nil })
		})
	}
}

// The first node of a list is not ready, and makes no stream with fewer replicas, until the others have joined.
func TestFirstNodeWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	a := NewAlike(t, 3, func(*env.Config) {})
	StopNode(t, StartNode(t, a.Data(0), InCluster(nil), func(c *env.Config) { c.Address = a.Addresses[0] })) // it has begun the cluster
	first := a.Start(0).Ready()
	problems := func() string { return strings.Join(Problems(t, first), " ") }
	if err := first.Manager.CheckCatalog(); err == nil || !strings.Contains(problems(), "Only 1 of the 3 nodes") {
		t.Errorf("the check of readiness returns %v, and the problems are %q", err, problems())
	}
	for _, replicas := range []uint8{0, 2, 3} {
		if _, err := Operator(first).CreateStream(t.Context(), catalog.StreamSpec{Name: "early", Replicas: replicas}, false); err == nil || !first.WireError(err).Retriable() {
			t.Errorf("a stream with %d replicas: %v", replicas, err)
		}
	}
	CreateOn(t, first, catalog.StreamSpec{Name: "single", Replicas: 1})

	a.Start(1).Ready()
	a.Start(2).Ready()
	Eventually(t, "the node is ready", func() bool { return first.Manager.CheckCatalog() == nil && problems() == "" })
	if st := CreateOn(t, first, catalog.StreamSpec{Name: "orders"}); st.Replicas != 3 {
		t.Errorf("the stream has %d replicas", st.Replicas)
	}
}
