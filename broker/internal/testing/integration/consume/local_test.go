package consume_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// redriveQueue has the name of a queue that tracks a redrive. Such a queue is local: only its partitions store it.
const redriveQueue = "workers.redrive"

// putRedriveQueue creates that queue in one partition that n leads.
func putRedriveQueue(t *testing.T, n *node.Node, st *catalog.Stream, partition uint32, filter string, floor uint64) {
	t.Helper()
	create := func(c *consumers.Commands) { c.Configure(redriveQueue, floor, new(queueOf(filter))) }
	Eventually(t, "the partition has the queue", func() bool {
		p, err := n.Replicas.FindLed(st.ID, partition)
		return err == nil && consume.Of(p).Command(create) == nil
	})
}

func TestUpdateOfRedriveQueue(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	Publish(t, n, st, Values("dead", 5, "%d")...)
	putRedriveQueue(t, n, st, 0, "dead", 3)
	ctx, c := goClient(t, n)
	a := admin.New(c)
	defer a.Close()
	if err := a.UpdateConsumer(ctx, admin.Consumer{Name: redriveQueue, ExpireAfter: time.Hour}); err != nil {
		t.Fatal(err)
	}
	if got := stateOf(n, st.ID, redriveQueue); got.Config.Expire != time.Hour || got.Floor != 3 {
		t.Errorf("the queue expires after %v, and is at %d", got.Config.Expire, got.Floor)
	}
}

func TestOnlyNATSClientsChangeTheirConsumer(t *testing.T) {
	s := startTeams(t)
	var answer struct{ Error *struct{} }
	s.nats("team").Ask("$JS.API.CONSUMER.DURABLE.CREATE.jobs.workers",
		`{"stream_name":"jobs","config":{"durable_name":"workers","ack_policy":"explicit","filter_subject":"jobs.a","max_deliver":3}}`, &answer)
	if answer.Error != nil {
		t.Fatal("the NATS client cannot create its consumer")
	}
	const name = "jobs.workers"
	team := s.client("team")
	a := admin.New(team)
	defer a.Close()
	refused := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, client.ErrConsumerExists) || !strings.Contains(err.Error(), "update it with a NATS client") {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("an update", a.UpdateConsumer(Short(t), admin.Consumer{Name: name, MaxDeliveries: 4}))
	_, err := s.join(team, name, "jobs.a", client.MaxDeliveries(4))
	refused("a join with other settings", err)
	if err := a.UpdateConsumer(Short(t), admin.Consumer{Name: name, MaxDeliveries: 3}); err != nil {
		t.Errorf("an update that changes nothing: %v", err)
	}
	if changed, err := s.join(team, name, "jobs.a"); err != nil || changed != "" {
		t.Errorf("a join without settings changes %q, %v", changed, err)
	}

	// A running member returns with what the consumer had earlier.
	for filter, want := range map[string]wire.Code{"jobs.a": 0, "jobs.b": wire.CodeConsumerExists} {
		q := &wire.Consume{Consumer: name, Config: queueOf(filter), Join: wire.JoinAgain}
		q.Config.MaxDeliveries = 9
		_, err := consume.Of(ReplicaOn(t, s.node, s.jobs)).Configure(t.Context(), q, consume.Applicant{May: Operator(s.node).MayIndirectly})
		if (err == nil) != (want == 0) || err != nil && !errors.Is(err, &wire.Error{Code: want}) {
			t.Errorf("a member returns with %s: %v", filter, err)
		}
	}
	if got := s.config(name); got.MaxDeliveries != 3 || s.node.Catalog.State().Consumers.Named(name) != nil {
		t.Errorf("the consumer has %+v, or is in the catalog", got)
	}
}
