//go:build sim

package engine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func compact(t *testing.T, n *node.Node, name string) error {
	_, err := Operator(n).UpdateStream(t.Context(), name, catalog.StreamUpdate{KeepLatest: new(uint32(1))}, false)
	return err
}

// staysAsItIs checks that compaction is refused with these words.
func staysAsItIs(t *testing.T, n *node.Node, name, words string) {
	t.Helper()
	err := compact(t, n, name)
	if st := n.Catalog.State().Stream(name); err == nil || !strings.Contains(err.Error(), words) || st.KeepLatest != 0 || streamnotes.KeyCheck.In(st.Notes) {
		t.Fatalf("%v, want %q; the stream is %+v", err, words, st)
	}
}

func mustCompact(t *testing.T, n *node.Node, name string) {
	t.Helper()
	if err := compact(t, n, name); err != nil {
		t.Fatal(err)
	}
}

func goClient(t *testing.T, n *node.Node) *client.Client {
	t.Helper()
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestCompactExistingStream(t *testing.T) {
	small := func(c *env.Config) { c.SegmentBytes = 64 << 10 }
	nodes := StartCluster(t, 3, small)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	const records, keys = 2000, 10
	writer := ConnectLatest(t, leader)
	writer.Put(writer.StreamOf("users"), 0, records, keys)
	mustCompact(t, nodes[1], "users")

	for _, n := range nodes {
		Eventually(t, "each replica removes old records, and knows all keys", func() bool {
			p := ReplicaOn(t, n, st)
			found, err := p.At(0, func(*replica.Record) {})
			return err == nil && !found && p.Latest().Keys() == keys
		})
		for key := range keys {
			got := ConnectLatest(t, n).Latest(st.ID, fmt.Sprint("key-", key), 5)
			if len(got) != 1 || !strings.HasPrefix(got[0], fmt.Sprint(records-keys+key, " ")) {
				t.Fatalf("key %d has %.20q", key, got)
			}
		}
	}
	_, err := Operator(leader).UpdateStream(t.Context(), "users", catalog.StreamUpdate{KeepLatest: new(uint32(0))}, false)
	if err == nil || !strings.Contains(err.Error(), "cannot be turned off") {
		t.Fatal(err)
	}
}

func TestCompactGrownStream(t *testing.T) {
	n, ctx := StartNode(t, t.TempDir()), t.Context()
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	var want []string
	for i := range 8 {
		want = append(want, fmt.Sprint(i))
		Publish(t, n, st, Message{Subject: "users", Key: want[i], Value: "old"})
	}
	Grow(t, n, "users", 4)
	mustCompact(t, n, "users")
	kv := goClient(t, n).KV("users")
	for _, key := range want { // most belong to another partition now
		if got, err := kv.Get(ctx, key); err != nil || string(got.Value) != "old" {
			t.Fatalf("key %s: %+v, %v", key, got, err)
		}
	}
	if got, err := kv.Keys(ctx); err != nil || !slices.Equal(slices.Sorted(slices.Values(got)), want) {
		t.Fatal(got, err)
	}
}

func TestCompactionIsRefused(t *testing.T) {
	n, ctx := StartNode(t, t.TempDir(), Tiers(t.TempDir())), t.Context()
	keyless := CreateOn(t, n, catalog.StreamSpec{Name: "keyless"})
	Publish(t, n, keyless, Message{Subject: "keyless", Key: "a"}, Message{Subject: "keyless"}, Message{Subject: "keyless", Key: "b"})
	staysAsItIs(t, n, "keyless", "offset 1 of partition 0 has no key")
	purge := api.Erase{ID: "purge", Stream: keyless.ID, Before: &wire.Start{From: wire.FromOffset, Value: 2}}
	if _, err := Operator(n).Erase(ctx, purge); err != nil {
		t.Fatal(err)
	}
	mustCompact(t, n, "keyless")

	staysAsItIs(t, n, TieredStream(t, n).Name, "tiered storage")
	CreateOn(t, n, catalog.StreamSpec{Name: "restored", Restoring: true})
	staysAsItIs(t, n, "restored", "finish the restore")

	CreateOn(t, n, catalog.StreamSpec{Name: "brief"})
	if _, err := goClient(t, n).Publish(ctx, client.Message{Subject: "brief", Key: []byte("a"), TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	staysAsItIs(t, n, "brief", "TTL")

	CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	const keys, keyBytes = 2000, 64
	writer := ConnectLatest(t, n)
	writer.Put(writer.StreamOf("users"), 0, 2*keys, keys)
	n.Memory.Keys.Add(n.Memory.Keys.Limit() - keys*keyBytes*2/3)
	staysAsItIs(t, n, "users", "raise memory.limit")
	n.Memory.Keys.Add(-keys * keyBytes * 2 / 3) // room for the keys, but not for as many as there are records
	mustCompact(t, n, "users")
}

func TestCompactionNeedsAllReplicas(t *testing.T) {
	nodes := StartCluster(t, 3)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3})
	StopNode(t, nodes[2])
	Eventually(t, "the refusal names the node", func() bool {
		err := compact(t, nodes[0], "users")
		if err == nil {
			t.Fatal("a node that may lead next does not know of the check")
		}
		return strings.Contains(err.Error(), "node 3 does not answer")
	})
}

// The record has passed its admission before the check, and reaches the log only after it.
func TestKeylessRecordDoesNotOvertakeTheCheck(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	p, err := Operator(n).Open(&wire.Open{Stream: st.ID, MapVersion: st.MapVersion})
	if err != nil {
		t.Fatal(err)
	}
	p.Kafka = true
	encoded, batch := Batch(t, 0, Message{Subject: "users"}), new(engine.Batch)
	b, err := wire.ParsePublish(encoded)
	if err == nil {
		err = p.Admit(new(engine.Workspace), &b, nil, batch)
	}
	if err != nil {
		t.Fatal(err)
	}
	mustCompact(t, n, "users")
	if err := p.Append(batch, encoded); engine.Congested(err) == 0 {
		t.Fatalf("%v, want that it comes again", err)
	}
	if err := p.Admit(new(engine.Workspace), &b, nil, batch); n.CodeOf(err) != wire.CodeBadBatch {
		t.Fatal(err)
	}
}

// slowListener keeps the partitions from taking over a change of their stream.
type slowListener struct {
	replica.Listener
	until <-chan struct{}
}

func (l slowListener) Narrow([]*replica.Partition, *catalog.Stream) { <-l.until }

// A node that starts serves Kafka clients as soon as its catalog has caught up. Its partitions follow a moment later.
func TestKeyRuleDoesNotWaitForThePartition(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	n.Replicas.Hooks.Listener = slowListener{n.Replicas.Hooks.Listener, t.Context().Done()}
	if _, err := n.Catalog.UpdateStream(t.Context(), "users", catalog.StreamUpdate{KeepLatest: new(uint32(1)), Compact: true}); err != nil {
		t.Fatal(err)
	}
	p, err := Operator(n).Open(&wire.Open{Stream: st.ID, MapVersion: st.MapVersion})
	if err != nil {
		t.Fatal(err)
	}
	p.Kafka = true
	_, err = p.Publish(new(engine.Workspace), [][]byte{Batch(t, 0, Message{Subject: "users"})})
	if err == nil || !strings.Contains(err.Error(), "needs a key") {
		t.Fatalf("got %v, want a refusal", err)
	}
}

// The record is in the leader's queue, and not committed yet.
func TestCheckSeesQueuedRecords(t *testing.T) {
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	p, err := Operator(leader).Open(&wire.Open{Stream: st.ID, MapVersion: st.MapVersion})
	if err != nil {
		t.Fatal(err)
	}
	sent, err := p.Publish(new(engine.Workspace), [][]byte{Batch(t, 0, Message{Subject: "users", Key: "a"})})
	if err != nil || sent[0].Wait(t.Context()) != nil {
		t.Fatal(err)
	}
	pub, encoded := sent[0], Batch(t, 1, Message{Subject: "users"})
	b, _ := wire.ParsePublish(encoded)
	if err := p.Admit(new(engine.Workspace), &b, nil, &pub.Batch); err != nil {
		t.Fatal(err)
	}
	pub.Owner = pub
	if err := p.Append(&pub.Batch, encoded); err != nil { // without Flush
		t.Fatal(err)
	}
	staysAsItIs(t, leader, "users", "has no key")
}

func TestAbandonedKeyCheckEnds(t *testing.T) {
	n, ctx := StartNode(t, t.TempDir()), t.Context()
	CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	if _, err := n.Engine.Note(ctx, "users", streamnotes.KeyCheck.Set(nil)); err != nil {
		t.Fatal(err)
	}
	c := goClient(t, n)
	for _, key := range []string{"a", ""} { // only the second waits
		_, err := c.Publish(ctx, client.Message{Subject: "users", Key: []byte(key)})
		if checks := streamnotes.KeyCheck.In(n.Catalog.State().Stream("users").Notes); err != nil || checks != (key != "") {
			t.Fatalf("key %q: %v; the check runs: %t", key, err, checks)
		}
	}
}

// An index of subjects from before the change has no limit for each subject.
func TestCompactionHoldsForNATSClients(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	st := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	holds := func(want int) {
		t.Helper()
		var info struct {
			State struct{ Subjects map[string]int }
		}
		if c.Ask("$JS.API.STREAM.INFO.users", `{"subjects_filter":">"}`, &info); info.State.Subjects["users.a"] != want {
			t.Fatalf("%+v, want %d", info, want)
		}
	}
	holds(0)
	mustCompact(t, n, "users")
	Publish(t, n, st, Message{Subject: "users.a"}, Message{Subject: "users.a"})
	holds(1)
}
