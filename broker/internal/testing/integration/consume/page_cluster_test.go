//go:build sim

package consume_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Each node ends its part of a page at another name, and a caller may see only some of the names.
func TestPagesOfConsumers(t *testing.T) {
	t.Parallel()
	const count, size = 60, 4
	ca := nodetest.NewCA(t)
	nodes := nodetest.StartSecureCluster(t, ca, 3)
	var all []string
	in := make(map[string][]string)
	for name, every := range map[string]int{"a": 1, "b": 2, "c": 7} {
		st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: name})
		for i := 0; i < count; i += every {
			in[name] = append(in[name], fmt.Sprintf("g%02d", i))
			nodetest.PutConsumer(t, nodetest.LeaderOf(t, nodes, st), st.ID, fmt.Sprintf("g%02d", i), nodetest.Positions(name))
		}
		all = append(all, in[name]...)
	}
	slices.Sort(all)
	if got := nodes[0].Consumers.Page(t.Context(), api.ConsumerRange{After: "g10", Most: size}); len(got.States) > size*len(in) || got.Through != "g14" {
		t.Errorf("for %d names, the nodes describe %d states, up to %q", size, len(got.States), got.Through)
	}

	const team nodetest.Role = "team"
	nodetest.AddRules(t, nodes[0], nodetest.Allow(team, auth.RightRead, "c"))
	for _, c := range []struct {
		role   nodetest.Role
		stream string
		want   []string
	}{{nodetest.Administrator, "", all}, {nodetest.Administrator, "b", in["b"]}, {nodetest.Administrator, "none", nil}, {team, "", in["c"]}} {
		certs, err := creds.Open(ca.Client(string(c.role)), creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		m := nodetest.Matrix{T: t, Node: nodes[0], Certs: map[nodetest.Role]*creds.Dir{c.role: certs}}
		service := adminv1.NewConsumerServiceClient(m.Grpc(c.role))
		var got []string
		r := &adminv1.ListConsumersRequest{Stream: c.stream, PageSize: size, Separate: true}
		for more := true; more; more = r.PageToken != "" {
			page, err := service.ListConsumers(t.Context(), r)
			if err != nil {
				t.Fatal(err)
			}
			for _, one := range page.Consumers {
				if got = append(got, one.Name); one.Partitions != 1 {
					t.Errorf("%v lacks its partition", one)
				}
			}
			r.PageToken = page.NextPageToken
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s lists %v in stream %q, want %v", c.role, got, c.stream, c.want)
		}
	}
}
