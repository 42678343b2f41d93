//go:build sim

package nats_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A NATS client reads a record that is newer than an unfinished erasure. The leader still knows that erasure afterwards.
func TestNATSReadKeepsErasures(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	StopNode(t, nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })]) // so that the erasure stays unfinished
	p := leader.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	log, err := leader.NATS.LogOf(st.ID)
	if err != nil {
		t.Fatal(err)
	}
	Publish(t, leader, st, Message{Subject: "users", Key: "alice", Value: Secret}, Message{Subject: "users", Key: "bob", Value: "stays"})
	if err := leader.NATS.EraserFor(auth.Identity{}).Erase(st.ID, "users", 1); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []uint64{1, 0} {
		if found, err := log.At(offset, func(*streamrules.Record) {}); err != nil || found != (offset == 1) {
			t.Errorf("offset %d: found %t, %v", offset, found, err)
		}
	}
	if all := p.Erasures.All(); len(all) != 1 || all[0].Below != 1 {
		t.Errorf("the leader has the erasures %+v", all)
	}
}

// A NATS consumer gets the record that it wants, wherever its reader was before.
func TestNATSConsumerSkipsNoRecord(t *testing.T) {
	const create = "$JS.API.CONSUMER.DURABLE.CREATE.orders.billing"
	config := func(filter string) string {
		return `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit","filter_subject":"` + filter + `"}}`
	}
	for _, before := range []string{"deleted records", "a read that ends at the record", "another filter"} {
		t.Run(before, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir(), ServeNATS)
			st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
			c := ConnectNATS(t, n, "", nil)
			c.Expect("PONG")
			c.Ask(create, config("orders.new"), new(NatsInfo))
			Publish(t, n, st, Message{Subject: "orders.new", Key: "", Value: "first"})
			if before == "another filter" {
				Publish(t, n, st, Message{Subject: "orders.new", Key: "", Value: "second"})
			}
			if got := c.NextOfBilling(); got != "first" {
				t.Fatalf("got %q", got)
			}
			switch before {
			case "deleted records":
				Publish(t, n, st, Message{Subject: "orders.old", Key: "", Value: "other"})
				DeleteBelow(t, n, st.ID, 2)
				Publish(t, n, st, Message{Subject: "orders.new", Key: "", Value: "second"})
			case "a read that ends at the record":
				Publish(t, n, st, Message{Subject: "orders.old", Key: "", Value: strings.Repeat("x", replica.ChunkBytes)})
				Publish(t, n, st, Message{Subject: "orders.new", Key: "", Value: "second"})
			default:
				c.Ask(create, config("orders.*"), new(NatsInfo))
			}
			Publish(t, n, st, Message{Subject: "orders.new", Key: "", Value: "third"})
			if got := c.NextOfBilling(); !strings.HasSuffix(got, "second") {
				t.Errorf("got %q, want second", got)
			}
		})
	}
}

// While a node is down, no erasure ends. Purges of a whole stream go on nevertheless, because each covers those before it.
func TestNATSPurgesWhileNodeIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	StopNode(t, nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })])
	Publish(t, leader, st, Values("jobs", 10, "%d")...)
	p := ReplicaOn(t, leader, st)
	purge := func(id, subject string, below uint64) error {
		_, err := leader.Jobs.Erase(t.Context(), api.Erase{ID: id, Stream: st.ID, Subject: subject, Before: &wire.Start{From: wire.FromOffset, Value: below}})
		return err
	}
	if err := purge("an operator waits for this one", "", 1); err != nil {
		t.Fatal(err)
	}
	for range erase.MaxErasures - 1 {
		if err := purge("", "jobs", 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := purge("", "jobs", 3); leader.CodeOf(err) != wire.CodeOverloaded {
		t.Errorf("a purge of a subject beyond the limit: %v", err)
	}
	if err := purge("", "", 5); err != nil || p.Start() != 5 {
		t.Errorf("a purge of all subjects: %v, and the log begins at %d", err, p.Start())
	}
	all := p.Erasures.All()
	if len(all) != erase.MaxErasures || !slices.ContainsFunc(all, func(e erase.Erasure) bool { return e.Below == 1 }) {
		t.Errorf("%d erasures are unfinished, and the operator's may have ended", len(all))
	}
}

// All keys of a KV bucket or a compacted topic have one subject.
func TestNATSConsumerGetsAllKeys(t *testing.T) {
	for deliver, want := range map[string][]string{"all": {"one", "two", "three"}, "last_per_subject": {"three"}} {
		t.Run(deliver, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir(), ServeNATS)
			st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", KeepLatest: 1})
			for _, key := range []string{"one", "two", "three"} {
				Publish(t, n, st, Message{Subject: "orders", Key: key, Value: key})
			}
			c := ConnectNATS(t, n, "", nil)
			c.Expect("PONG")
			c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing",`+
				`"ack_policy":"explicit","filter_subject":"orders","deliver_policy":"`+deliver+`"}}`, new(NatsInfo))
			for _, value := range want {
				if got := c.NextOfBilling(); !strings.HasSuffix(got, value) {
					t.Fatalf("got %q, want %s", got, value)
				}
			}
		})
	}
}
