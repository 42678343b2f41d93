package consume_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
)

// described returns what the leader says about a consumer with one partition.
func described(t *testing.T, n *node.Node, name string) api.ConsumerState {
	t.Helper()
	found, _ := n.Consumers.Consumers(t.Context(), name)
	if len(found) != 1 {
		return api.ConsumerState{}
	}
	return found[0]
}

func oldestOf(t *testing.T, n *node.Node, name string) string {
	t.Helper()
	r := described(t, n, name).OldestRecord
	if r == nil {
		return ""
	}
	return fmt.Sprintf("%d %s %s %d %s", r.Offset, r.Subject, r.Key, r.Failures, r.LastError)
}

// The age of a record in the object store is that of the last record of its object, by which retention deletes it.
func TestAgeInObjectStore(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), Tiers(t.TempDir()))
	st := TieredStream(t, n)
	if err := consume.Of(ReplicaOn(t, n, st)).Command(func(c *consumers.Commands) { c.Configure("late", 0, new(Positions("orders.>"))) }); err != nil {
		t.Fatal(err)
	}
	PublishMany(t, n, 0, 20_000)
	AwaitMoved(t, []*node.Node{n}, st)
	if got, want := described(t, n, "late").Oldest, TierOf(t, n, st).Tier.State().Chunks[0].Time; got != want {
		t.Errorf("the oldest record is of %d, want %d", got, want)
	}
}

// A NATS client is a member of its consumer, and what it refuses has failed.
func TestNATSConsumerFails(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	c, _ := natsBilling(t, n)
	for range 2 {
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.Inbox))
		ack, _ := c.Message()
		c.Say(fmt.Sprintf("PUB %s %s 4\r\n-NAK\r\n", ack, c.Inbox))
		c.Message()
	}
	if got, members := oldestOf(t, n, "orders.billing"), described(t, n, "orders.billing").Members; got != "0 orders  2 NAK" || !slices.Equal(members, []string{"(NATS)"}) {
		t.Errorf("the oldest record is %q, and the members are %q", got, members)
	}
}

// Only the deleted records that match its filters count as lost while a consumer has no members, if the leader has counted all deletions.
func TestLossIsCounted(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "events"})
	part := consume.Of(ReplicaOn(t, n, st))
	for _, name := range []string{"a", "b"} {
		if err := part.Command(func(c *consumers.Commands) { c.Configure(name, 0, new(Positions("events."+name))) }); err != nil {
			t.Fatal(err)
		}
	}
	Publish(t, n, st, slices.Concat(Values("events.a", 3, "%d"), Values("events.c", 7, "%d"))...)
	losses := func() (all string) {
		for _, name := range []string{"a", "b"} {
			s := described(t, n, name)
			all += fmt.Sprintf("%s: %d to %d, untold %v; ", name, s.LostAtLeast, s.Lost, s.SinceLost != nil)
		}
		return all
	}
	part.CountLost(0, 5) // this deletion fails, and retention tries again
	DeleteBelow(t, n, st.ID, 5)
	if got := losses(); got != "a: 3 to 3, untold true; b: 0 to 0, untold false; " {
		t.Error(got)
	}
	if err := part.Replica().Raft.DeleteBelow(8); err != nil { // as if by another leader
		t.Fatal(err)
	}
	if got := losses(); got != "a: 3 to 8, untold true; b: 0 to 8, untold true; " {
		t.Error(got)
	}
}
