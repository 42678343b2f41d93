package manage_test

import (
	"math"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// reportMirrors creates the standby streams a, b and c, of which b is an hour behind.
func reportMirrors(t *testing.T, n *node.Node, news ...catalog.MirrorNews) {
	for name, age := range map[string]int64{"a": 1000, "b": 3600_000, "c": 1000} {
		st := CreateOn(t, n, catalog.StreamSpec{Name: name, Restoring: true, Mirror: &catalog.Mirror{Source: "paris", Standby: true}})
		news = append(news, catalog.MirrorNews{Name: name, Stream: st.ID, Age: &age})
	}
	if err := n.Catalog.ReportMirrors(t.Context(), news); err != nil {
		t.Fatal(err)
	}
}

func TestMirrorMetrics(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MetricStreams = 2 })
	CreateOn(t, n, catalog.StreamSpec{Name: "a-copying", Restoring: true, Mirror: &catalog.Mirror{Source: "paris", Standby: true}})
	CreateOn(t, n, catalog.StreamSpec{Name: "a-old-process", Restoring: true, Mirror: &catalog.Mirror{Source: "paris"}})
	reportMirrors(t, n)
	const metric = "tidewire_mirror_complete_timestamp_seconds"
	complete := func(name string) float64 { return float64(n.Catalog.State().Mirrors[name].Complete) / 1000 }
	Expect(t, n, Figures{metric + "{stream=a}": complete("a"), metric + "{stream=a-copying}": 0,
		metric + "{stream=a-old-process}": math.NaN(), metric + "{stream=(other)}": complete("b")})
}

// In why and in the console, a user learns only of the mirrors that it may see.
func TestWhoSeesMirrors(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.ClusterName = "frankfurt" }))
	reportMirrors(t, m.Node, catalog.MirrorNews{Name: "made", Problem: "it overlaps stream secret"},
		catalog.MirrorNews{Name: "secret", Problem: "it is no mirror"})
	for _, role := range []Role{Administrator, Publisher} {
		b := m.Browse(role)
		said := b.Call("Session", "{}", 200) + b.Call("Examine", "{}", 200)
		for text, forAll := range map[string]bool{
			`"cluster":"frankfurt"`: true, "mirror-missing": true, "The error for made": true,
			"secret": false, "standby of paris, complete up to": false, `"mirrorTrouble":"mirror-behind"`: false, `"standby":3`: false,
		} {
			if want := forAll || role == Administrator; strings.Contains(said, text) != want {
				t.Errorf("%s should get %s: %v\n%s", role, text, want, said)
			}
		}
	}
}
