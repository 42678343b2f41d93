//go:build sim || faults

package replica_test

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func readsDisk(c *env.Config) { c.HotMemory = 1 }

// sealed publishes records, each in an entry of its own, and seals their segment on all nodes.
func sealed(t *testing.T, nodes []*node.Node, spec catalog.StreamSpec, messages ...Message) (*catalog.Stream, *node.Node) {
	t.Helper()
	st := CreateOn(t, nodes[0], spec)
	leader := LeaderOf(t, nodes, st)
	Publish(t, leader, st, messages...)
	for _, n := range nodes {
		p := ReplicaOn(t, n, st)
		Eventually(t, "the replica has all records", func() bool { return p.High() == uint64(len(messages)) })
		if err := p.Raft.Log().Roll(); err != nil {
			t.Fatal(err)
		}
	}
	return st, leader
}

// users makes a store in which Ada has an older and a newer value. Eve has her only one between them, and Bob has his after them.
func users(t *testing.T, nodes ...*node.Node) (*catalog.Stream, *node.Node) {
	t.Helper()
	return sealed(t, nodes, catalog.StreamSpec{Name: "users", KeepLatest: 2},
		Message{Subject: "users", Key: "ada", Value: "older"}, Message{Subject: "users", Key: "eve", Value: "single"},
		Message{Subject: "users", Key: "ada", Value: "newer"}, Message{Subject: "users", Key: "bob", Value: "later"})
}

func storeAt(t *testing.T, n *node.Node) *client.KV {
	t.Helper()
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.KV("users")
}

// A replica that could not read the keys of some records sends readers to the others, until it is repaired.
func TestKeysWaitForGoodCopy(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, readsDisk)
	st, leader := users(t, nodes...)
	n := nodes[0]
	if n == leader {
		n = nodes[1]
	}
	p, cfg := ReplicaOn(t, n, st), *n.Config()
	FillDisk(t, n) // so it cannot repair
	Harm(t, n, p, "single")
	Harm(t, n, p, "newer")
	p.Latest().Refresh(func() bool { return true }) // as a restart does
	c := ConnectLatest(t, n)
	for _, q := range []wire.Fetch{{Key: "ada", Latest: 1}, {Key: "eve", Latest: 1}, {Key: "bob", Latest: 2}} {
		q.Stream = st.ID
		c.Send(q.AppendTo(nil, c.Next()))
		if e := c.RecvError(wire.CodeDataLoss); !e.Retriable() {
			t.Errorf("%s: %v", q.Key, &e)
		}
	}
	if runs, _, _, err := p.Newest(0, latest.Listing{Filter: ">", MaxBytes: 1}); replica.AsReadError(err).Why != replica.Damaged {
		t.Errorf("the first page of a listing has %d records: %v", len(runs), err)
	}
	if got := c.Latest(st.ID, "bob", 1); len(got) != 1 || got[0] != "later" {
		t.Errorf("Bob has %q", got)
	}

	if _, _, err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the replica is repaired", func() bool {
		_, _, err := p.History([]byte("ada"), "", latest.Page{Count: 1, MaxBytes: 1})
		return err == nil
	})
	if got := c.Latest(st.ID, "ada", 1); len(got) != 1 || got[0] != "newer" {
		t.Errorf("Ada has %q", got)
	}
}

// A leader that could not read the keys of some records decides no condition with older ones.
func TestConditionsWaitForGoodCopy(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, readsDisk)
	st, leader := users(t, nodes...)
	p, kv := ReplicaOn(t, leader, st), storeAt(t, leader)
	Harm(t, leader, p, "newer")
	p.Latest().Refresh(func() bool { return true })
	if _, err := kv.Update(Short(t), "ada", nil, 0); !errors.Is(err, client.ErrKeyChanged) {
		t.Errorf("an update of the older value: %v", err)
	}
	if _, err := kv.Update(Short(t), "ada", nil, 2); err != nil {
		t.Errorf("an update of the newer value: %v", err)
	}
}

// After records are lost, only keys that were written later have a known value.
func TestKeysAfterLoss(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	st, _ := users(t, n)
	p := ReplicaOn(t, n, st)
	StopNode(t, n)
	Harm(t, n, p, "single")
	Harm(t, n, p, "newer")
	n = StartNode(t, dir)
	kv, ctx := storeAt(t, n), Short(t)
	for _, key := range []string{"ada", "eve"} {
		if got, err := kv.Get(ctx, key); !errors.Is(err, client.ErrDataLoss) {
			t.Errorf("get %s: %+v, %v", key, got, err)
		}
	}
	if _, err := kv.Update(ctx, "ada", nil, 0); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("an update of the older value: %v", err)
	}
	if _, err := kv.Create(ctx, "eve", nil); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("a second first value: %v", err)
	}
	if _, err := kv.Keys(ctx); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("a listing: %v", err)
	}
	if got, err := kv.History(ctx, "bob"); err != nil || len(got) != 1 {
		t.Errorf("the history of a later key: %+v, %v", got, err)
	}
	revision, err := kv.Put(ctx, "ada", []byte("again"))
	if err == nil {
		_, err = kv.Update(ctx, "ada", []byte("newest"), revision)
	}
	if got, failed := kv.Get(ctx, "ada"); err != nil || failed != nil || string(got.Value) != "newest" {
		t.Errorf("after a put: %+v, %v, %v", got, err, failed)
	}
	if _, err := Operator(n).Erase(ctx, api.Erase{ID: "a", Stream: st.ID, Partition: new(uint32(0)), Before: &wire.Start{From: wire.FromOffset, Value: 3}}); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Create(ctx, "eve", nil); err != nil {
		t.Errorf("after a purge of the lost records: %v", err)
	}
}
