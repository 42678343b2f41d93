package native_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// If a consumer needs damaged records and another replica has a good copy, that one leads from then on.
func TestConsumerMovesToGoodCopy(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	replicated := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	leader := LeaderOf(t, nodes, replicated)
	p := ConnectConsumer(t, leader)
	corr := p.Consume(wire.StreamInfo{ID: replicated.ID}, 0, "billing", "a", Positions("orders"))
	p.Owns(corr, wire.OwnershipGranted, 0)
	for _, l := range leader.Server.Loops() {
		l.Post(func() {
			for s := range l.Sessions() {
				if m, ok := s.Conversations()[corr].(*native.Consumption); ok {
					m.Failed(m.Cursor(), &replica.ReadError{Why: replica.Damaged, End: 1, ForClient: &wire.Error{Code: wire.CodeDataLoss, Message: "damaged"}}, false)
				}
			}
		})
	}
	if e := p.Refused(wire.CodeNotLeader); !e.Retriable() {
		t.Errorf("%+v", e)
	}
	Eventually(t, "another node leads", func() bool { return LeaderOf(t, nodes, replicated) != leader })
}
