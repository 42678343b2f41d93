//go:build sim || faults

package nats_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/nodeswitch"
	"github.com/tidewire/tidewire/proto/wire"
)

// orders publishes five records, each in an entry of its own, and seals their segment.
func orders(t *testing.T, nodes ...*node.Node) (*catalog.Stream, *node.Node) {
	t.Helper()
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	leader := LeaderOf(t, nodes, st)
	for i := range 5 {
		Publish(t, leader, st, Message{Subject: fmt.Sprint("orders.", i), Value: fmt.Sprint("order ", i)})
	}
	for _, n := range nodes {
		p := ReplicaOn(t, n, st)
		Eventually(t, "the replica has all records", func() bool { return p.High() == 5 })
		if err := p.Raft.Log().Roll(); err != nil {
			t.Fatal(err)
		}
	}
	return st, leader
}

// A consumer gets records that are damaged only at the leader.
func TestNATSConsumerWaitsForGoodCopy(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS, readsDisk)
	st, leader := orders(t, nodes...)
	c := billing(t, leader)
	Harm(t, leader, ReplicaOn(t, leader, st), "order 2")
	var got []string
	for !slices.Contains(got, "order 4") {
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.Inbox))
		if _, text := c.Message(); strings.Contains(text, "order ") && !slices.Contains(got, text) { // the next leader repeats some
			got = append(got, text)
		}
	}
	if fmt.Sprint(got) != "[order 0 order 1 order 2 order 3 order 4]" {
		t.Errorf("got %q", got)
	}
}

// Consumers and gets are told of lost records, whether the node knew their subjects or not.
func TestNATSTellsOfLostRecords(t *testing.T) {
	for _, known := range []bool{true, false} {
		t.Run(fmt.Sprint("known=", known), func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir(), ServeNATS, readsDisk)
			st, _ := orders(t, n)
			if known {
				billing(t, n)
			}
			Harm(t, n, ReplicaOn(t, n, st), "order 2")
			c := billing(t, n)
			for _, request := range []string{`{"seq":3}`, `{"seq":3}`, `{"last_by_subj":"orders.2"}`} {
				if got := get(c, request); !strings.Contains(got, "no good copy exists") {
					t.Errorf("%s: %s", request, got)
				}
			}
			for _, want := range []string{"order 0", "order 1", "NATS/1.0\r\nTidewire-Missed: 3-3\r\n\r\norder 3", "order 4"} {
				if got := c.NextOfBilling(); got != want {
					t.Fatalf("got %q, want %q", got, want)
				}
			}
		})
	}
}

// Records in the object store can be read, also after the store has failed. A purge of them is refused.
func TestNATSReadsTieredRecords(t *testing.T) {
	t.Parallel()
	store := t.TempDir() + "/store"
	n := StartNode(t, t.TempDir(), ServeNATS, Tiers(store))
	st := TieredStream(t, n)
	PublishMany(t, n, 0, 1000)
	AwaitMoved(t, []*node.Node{n}, st)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	if err := os.Rename(store, store+".away"); err != nil {
		t.Fatal(err)
	}
	if got := get(c, `{"seq":1}`); !strings.Contains(got, "is missing") {
		t.Errorf("without the store: %s", got)
	}
	if err := os.Rename(store+".away", store); err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{"", `{"filter":"orders.new"}`} {
		var purge NatsError
		if c.Ask("$JS.API.STREAM.PURGE.orders", request, &purge); !strings.Contains(purge.Error.Description, "moves old records to object storage") {
			t.Errorf("purge %s: %+v", request, purge)
		}
	}
	if got := get(c, `{"seq":1}`); got != TieredValue(0) {
		t.Errorf("with the store: %s", got)
	}
	c = billing(t, n)
	c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.Inbox))
	ack, _ := c.Message()
	c.Say(fmt.Sprintf("PUB %s %s 4\r\n-NAK\r\n", ack, c.Inbox))
	c.Message()
	if got := c.NextOfBilling(); got != TieredValue(0) {
		t.Errorf("after a NAK: %s", got)
	}
}

// A leader that no majority confirms does not say which message is the last one.
func TestNATSLastMessageNeedsMajority(t *testing.T) {
	t.Parallel()
	sw, free := nodeswitch.New(t), NewAlike(t, 3, nil).Addresses
	nodes := StartCluster(t, 3, ServeNATS, func(c *env.Config) {
		c.Address, free = free[0], free[1:]
		c.Advertise = sw.Port(c.Address)
	})
	_, leader := orders(t, nodes...)
	c := ConnectNATS(t, leader, "", nil)
	c.Expect("PONG")
	if got := get(c, `{"last_by_subj":"orders.4"}`); got != "order 4" {
		t.Fatal(got)
	}
	sw.Isolate(leader.Addr().String())
	defer sw.Heal()
	c.Say(fmt.Sprintf("PUB $JS.API.DIRECT.GET.orders.orders.4 %s 0\r\n\r\n", c.Inbox))
	line, _ := c.In.ReadString('\n') // the node may disconnect the client
	status, _ := c.In.ReadString('\n')
	if strings.TrimSpace(status) == "NATS/1.0" {
		t.Errorf("the node answers with a message: %s", line)
	}
}

// After an erasure has been answered no reader gets its records, although they are still on the disks.
func TestErasedRecordsAreHiddenAtOnce(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS)
	st, leader := orders(t, nodes...)
	users := CreateOn(t, leader, catalog.StreamSpec{Name: "users", KeepLatest: 1})
	down := slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader && n != LeaderOf(t, nodes, users) })
	StopNode(t, nodes[down]) // it lacks the next records, so the leaders wait for it before they remove them
	Publish(t, leader, st, Message{Subject: "orders.alice", Value: Secret}, Message{Subject: "orders.bob", Value: "stays"})
	Publish(t, LeaderOf(t, nodes, users), users, Message{Subject: "users", Key: "alice", Value: Secret})
	c := billing(t, leader)
	for range 5 { // the consumer reads the other records ahead
		c.NextOfBilling()
	}
	for _, e := range []api.Erase{{ID: "a", Stream: st.ID, Subject: "orders.alice"}, {ID: "b", Stream: users.ID, Key: []byte("alice")}} {
		if begun, err := Operator(leader).Erase(t.Context(), e); len(begun) != 1 {
			t.Fatal(err)
		}
	}
	for _, n := range slices.Delete(slices.Clone(nodes), down, down+1) {
		if _, got := Connect(t, n).Fetch(wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 5}, MaxBytes: 1 << 20}); got[0].Value != "stays" {
			t.Errorf("a fetch gets %v", got)
		}
		p := ConnectLatest(t, n)
		for range 2 { // the second one may come from the cache
			if got := p.Latest(users.ID, "alice", 1); len(got) > 0 {
				t.Errorf("the key has the value %q", got)
			}
		}
	}
	if got := c.NextOfBilling(); got != "stays" {
		t.Errorf("the NATS consumer gets %q", got)
	}
	p := ConnectConsumer(t, leader)
	corr := p.Consume(wire.StreamInfo{ID: st.ID}, 0, "workers", "a", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"orders.>"}})
	if got, _ := p.Delivered(corr, 6); got[5].Value != "stays" {
		t.Errorf("a queue gets %v", got)
	}
}
