//go:build !race

package consume_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// These tests count hundreds of consumers. Under the race detector, a busy machine takes longer for that than the node
// waits for its own answers.

// Lists, findings and metrics have the right totals, from an answer that does not grow with the partitions.
func TestManyUnmovedConsumersAreSummedUp(t *testing.T) {
	t.Parallel()
	const count, partitions = 600, 10
	s := startStopped(t, t.TempDir(), partitions, func(c *env.Config) { c.MetricStreams = count })
	p := Connect(t, s.node)
	for n := range uint32(partitions) {
		p.Fill(p.StreamOf("orders"), n, Values("orders.new", 4+int(n), "%d"))
	}
	s.createMany(count, "orders.>")
	s.deleteBelow(2)
	s.wantStored()
	const lag = 85 - 2

	if states, _ := s.node.Consumers.Consumers(s.ctx, ""); len(states) != 2*count {
		t.Errorf("the node answers with %d states", len(states))
	}
	service := adminv1.NewConsumerServiceClient(Administer(t, s.node).Conn)
	listed, err := service.ListConsumers(s.ctx, &adminv1.ListConsumersRequest{PageSize: count})
	s.must(err)
	all := slices.Concat(listed.Consumers, Examined(t, s.node).Consumers)
	if len(all) != 2*count {
		t.Errorf("the list and the health check have %d consumers together", len(all))
	}
	for _, c := range all {
		if c.Partitions != partitions || c.Lag.Records != lag || c.Lost != 2 {
			t.Fatalf("got %v", c)
		}
	}
	s.node.Consumers.CountBacklogs()
	backlogs := *s.node.Consumers.Backlogs.Load()
	if len(backlogs) != count || backlogs[0].Records != lag || backlogs[count-1].Records != lag {
		t.Errorf("the metrics have %d consumers, the first with %+v", len(backlogs), backlogs[0])
	}
	if lost := s.partition().Replica().Count.Lost.Load(); lost != 2*count {
		t.Errorf("the metrics have %d lost records", lost)
	}
}

func TestConsumersCountAgainstTheMemory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startStopped(t, dir, 8, leastMemory)
	s.publish(1)
	limit := int(env.MaxConsumerStates(s.node.Config()))
	s.createMany(limit-3, "*.new")
	s.must(consume.Of(ReplicaOn(t, s.node, s.stream)).AwaitCatalog(s.ctx, ""))
	s.create("small", "orders.>")
	before := s.node.Catalog.State()

	_, stream := s.client.CreateStream(s.ctx, client.StreamConfig{Name: "refunds"})
	_, member := s.client.Consumer(s.ctx, "running", "orders.>")
	_, seek := adminv1.NewConsumerServiceClient(Administer(t, s.node).Conn).SeekConsumer(s.ctx,
		&adminv1.SeekConsumerRequest{Consumer: "small", To: &adminv1.SeekConsumerRequest_Next{Next: true}})
	for what, err := range map[string]error{"a stream": stream, "a running consumer": member, "a seek": seek} {
		if err == nil || !strings.Contains(err.Error(), "raise memory.limit") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if now := s.node.Catalog.State(); now.Consumers != before.Consumers || now.MapVersion != before.MapVersion {
		t.Error("a refused change is in the catalog")
	}
	CreateOn(t, s.node, catalog.StreamSpec{Name: "unread", Subjects: []string{"unread"}})
	update := catalog.StreamUpdate{Subjects: []string{"unread", "unread.new"}}
	if _, err := Operator(s.node).UpdateStream(s.ctx, "unread", update, false); env.ToWire(err) == nil || env.ToWire(err).Code != wire.CodeLimit {
		t.Errorf("a subject that brings the consumers: %v", err)
	}

	// An existing consumer still starts, and a node that is over its budget does too.
	_, err := s.client.Consumer(s.ctx, "small", "orders.>", client.JoinAll())
	s.must(err)
	s.must(s.client.Close())
	StopNode(t, s.node)
	s = startStopped(t, dir, 8, leastMemory)
	s.want("device-7", 0, 1, 0)
	for partition := range uint32(8) { // each has applied its log after this
		_, err := s.client.Fetch(s.ctx, "orders", partition, client.Linearizable())
		s.must(err)
	}
	if err := s.admin.CreateConsumer(s.ctx, admin.Consumer{Name: "more", Filters: []string{"orders.>"}}); err == nil {
		t.Error("after a restart, the node has forgotten its consumers")
	}
	s.must(s.admin.DeleteConsumer(s.ctx, "small"))
	s.create("more", "orders.>")
}
