package consume_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
)

// A new stream is in the catalog before its partitions have leaders.
func TestListWhileStreamsAreCreatedAndDeleted(t *testing.T) {
	n := nodetest.StartNode(t, t.TempDir())
	api := nodetest.Administer(t, n)
	orders := nodetest.CreateOn(t, n, cluster.StreamSpec{Name: "orders"})
	nodetest.PutConsumer(t, n, orders.ID, "billing", nodetest.Positions("orders"))

	var lister sync.WaitGroup
	defer lister.Wait()
	changing, done := context.WithCancel(t.Context())
	defer done()
	lister.Go(func() {
		for changing.Err() == nil && !t.Failed() {
			began := time.Now()
			found, silent := n.Consumers.Consumers(t.Context(), "")
			if time.Since(began) >= peer.StatusTime {
				continue // on an overloaded machine, the node is right to stop waiting
			}
			if len(found) != 1 || len(silent) > 0 {
				t.Errorf("%d consumers and %d silent partitions, want 1 and 0", len(found), len(silent))
			}
		}
	})
	for i := range 5 {
		st := nodetest.CreateOn(t, n, cluster.StreamSpec{Name: fmt.Sprint("new", i), Partitions: 2})
		nodetest.Grow(t, n, st.Name, 4)
		api.Delete(st.Name)
	}
}

func TestListAtANodeWhoseCatalogLags(t *testing.T) {
	t.Parallel()
	// The catalog writes this line while it applies new ACLs, so holding the line stops the catalog of one node.
	var holds []*sync.Mutex
	ca := nodetest.NewCA(t)
	nodes := nodetest.StartSecureCluster(t, ca, 3, func(c *base.Config) {
		hold := new(sync.Mutex)
		holds = append(holds, hold)
		c.Logger = zaptest.NewLogger(t, zaptest.Level(zap.InfoLevel)).WithOptions(zap.Hooks(func(e zapcore.Entry) error {
			if strings.HasPrefix(e.Message, "rules are in force") {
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
	nodetest.Eventually(t, "the node serves the empty list", func() bool { return lists(0) })

	holds[lagging].Lock()
	release := sync.OnceFunc(holds[lagging].Unlock)
	defer release()
	nodetest.AddRules(t, nodes[0], nodetest.Allow(nodetest.Reader, auth.RightRead, "orders"))
	orders := nodetest.CreateOn(t, nodes[0], cluster.StreamSpec{Name: "orders"})
	nodetest.PutConsumer(t, nodetest.LeaderOf(t, nodes, orders), orders.ID, "billing", nodetest.Positions("orders"))

	var listing sync.WaitGroup
	listing.Go(func() { lists(1) })
	_, err = api.GetConsumer(t.Context(), &adminv1.GetConsumerRequest{Consumer: "billing"})
	if status.Code(err) != codes.Unavailable {
		t.Errorf("GetConsumer: %v, want Unavailable", err)
	}
	listing.Wait()
	release()
	nodetest.Eventually(t, "the list is complete", func() bool { return lists(1) })
}
