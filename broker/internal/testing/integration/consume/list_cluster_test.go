//go:build sim

package consume_test

import (
	"strings"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestListAtANodeWhoseCatalogLags(t *testing.T) {
	t.Parallel()
	// The catalog writes this line while it applies new ACLs, so holding the line stops the catalog of one node.
	var holds []*sync.Mutex
	ca := nodetest.NewCA(t)
	nodes := nodetest.StartSecureCluster(t, ca, 3, func(c *env.Config) {
		hold := new(sync.Mutex)
		holds = append(holds, hold)
		c.Logger = zaptest.NewLogger(t, zaptest.Level(zap.InfoLevel)).WithOptions(zap.Hooks(func(e zapcore.Entry) error {
			if strings.HasPrefix(e.Message, "ACLs are in force") {
				hold.Lock()
				defer hold.Unlock()
			}
			return nil
		}))
	})
	lagging := 2
	if nodes[lagging].Catalog.Group().IsLeader() {
		lagging = 1
	}
	certs, err := creds.Open(ca.Client(string(nodetest.Administrator)), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	m := nodetest.Matrix{T: t, Node: nodes[lagging], Certs: map[nodetest.Role]*creds.Dir{nodetest.Administrator: certs}}
	api := adminv1.NewConsumerServiceClient(m.Grpc(nodetest.Administrator))
	lists := func(count int) bool {
		got, err := api.ListConsumers(t.Context(), &adminv1.ListConsumersRequest{})
		complete := err == nil && len(got.Unanswered) == 0
		if complete && len(got.Consumers) != count {
			t.Errorf("a complete list has %d consumers, want %d", len(got.Consumers), count)
		}
		return complete
	}
	both := nodetest.Positions("old", "orders")
	old := nodetest.CreateOn(t, nodes[lagging], catalog.StreamSpec{Name: "old"})
	nodetest.PutConsumer(t, nodetest.LeaderOf(t, nodes, old), old.ID, "audit", both)
	nodetest.Eventually(t, "the node lists the first consumer", func() bool { return lists(1) })

	holds[lagging].Lock()
	release := sync.OnceFunc(holds[lagging].Unlock)
	defer release()
	nodetest.AddRules(t, nodes[0], nodetest.Allow(nodetest.Reader, auth.RightRead, "orders"))
	orders := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	nodetest.PutConsumer(t, nodetest.LeaderOf(t, nodes, orders), orders.ID, "billing", nodetest.Positions("orders"))
	nodetest.PutConsumer(t, nodetest.LeaderOf(t, nodes, orders), orders.ID, "audit", both)

	var calls sync.WaitGroup
	calls.Go(func() { lists(2) })
	calls.Go(func() {
		seek := &adminv1.SeekConsumerRequest{Consumer: "audit", To: &adminv1.SeekConsumerRequest_First{First: true}}
		if got, err := api.SeekConsumer(t.Context(), seek); status.Code(err) != codes.Unavailable {
			t.Errorf("SeekConsumer moved %d of 2 partitions: %v, want Unavailable", len(got.GetSeeks()), err)
		}
	})
	_, err = api.GetConsumer(t.Context(), &adminv1.GetConsumerRequest{Consumer: "billing"})
	if status.Code(err) != codes.Unavailable {
		t.Errorf("GetConsumer: %v, want Unavailable", err)
	}
	calls.Wait()
	release()
	nodetest.Eventually(t, "the list is complete", func() bool { return lists(2) })
}
