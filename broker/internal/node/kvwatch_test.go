//go:build sim || faults

package node_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// cache is the table that an application builds from a watch.
type cache struct {
	t  *testing.T
	kv *client.KV

	mu      sync.Mutex
	values  map[string]string
	entries []string
}

func startCache(t *testing.T, kv *client.KV) *cache {
	c := &cache{t: t, kv: kv, values: make(map[string]string)}
	ctx, stop := context.WithCancel(context.Background())
	caughtUp := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		for e, err := range kv.MarkCaughtUp().Watch(ctx) {
			if err != nil && ctx.Err() == nil {
				t.Errorf("the watch yields %v", err)
			} else if e.CaughtUp {
				close(caughtUp)
			} else if err == nil {
				c.note(e)
			}
		}
	})
	t.Cleanup(func() {
		stop()
		watching.Wait()
	})
	select {
	case <-caughtUp:
	case <-Short(t).Done():
		t.Fatal("the watch does not catch up")
	}
	return c
}

func (c *cache) note(e client.KVEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = append(c.entries, e.Key+"="+string(e.Value))
	if e.Deleted {
		delete(c.values, e.Key)
	} else {
		c.values[e.Key] = string(e.Value)
	}
}

func (c *cache) table() map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.values)
}

// has checks that the running watch, a new one and the listing all have exactly these values.
func (c *cache) has(want map[string]string) {
	c.t.Helper()
	Eventually(c.t, fmt.Sprint("the running watch has ", want), func() bool { return maps.Equal(c.table(), want) })
	if got := startCache(c.t, c.kv).table(); !maps.Equal(got, want) {
		c.t.Errorf("a new watch has %v, want %v", got, want)
	}
	if keys, err := c.kv.Keys(Short(c.t)); err != nil || !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
		c.t.Errorf("the listing has %q, %v; want %v", keys, err, want)
	}
}

func connectTo(t *testing.T, address string, options ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Connect(t.Context(), address, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func putOn(t *testing.T, c *client.Client, subject, key, value string) {
	t.Helper()
	if _, err := c.Publish(Short(t), client.Message{Subject: subject, Key: []byte(key), Value: []byte(value)}); err != nil {
		t.Fatal(err)
	}
}

func eraseOn(t *testing.T, n *node.Node, st *catalog.Stream, e api.Erase) {
	t.Helper()
	e.Stream = st.ID
	if _, err := Operator(n).Erase(Short(t), e); err != nil {
		t.Fatal(err)
	}
}

func TestGetKeysAndWatchAgree(t *testing.T) {
	type table = map[string]string
	erasing := func(e api.Erase) func(*testing.T, *node.Node, *catalog.Stream) {
		return func(t *testing.T, n *node.Node, st *catalog.Stream) { eraseOn(t, n, st, e) }
	}
	for _, test := range []struct {
		name   string
		change func(*testing.T, *node.Node, *catalog.Stream)
		want   table
	}{
		{"erasure by key", erasing(api.Erase{Key: []byte("b")}), table{"a": "1", "c": "4"}},
		{"erasure by subject", erasing(api.Erase{Subject: "users.eu"}), table{"a": "1", "c": "4"}},
		{"erasure by offset", erasing(api.Erase{Before: &wire.Start{From: wire.FromOffset, Value: 3}}), table{"c": "4"}},
		{"purge", erasing(api.Erase{}), table{}},
		{"retention", func(t *testing.T, n *node.Node, st *catalog.Stream) { DeleteBelow(t, n, st.ID, 1) }, table{"b": "3", "c": "4"}},
		{"removal of a record", func(t *testing.T, n *node.Node, st *catalog.Stream) {
			if err := ReplicaOn(t, n, st).Remove(offsets.Set{{Start: 3, End: 4}}, true); err != nil {
				t.Fatal(err)
			}
		}, table{"a": "1", "b": "3"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := StartNode(t, t.TempDir())
			st := CreateOn(t, n, catalog.StreamSpec{Name: "users", Subjects: []string{"users", "users.>", "staff"}, KeepLatest: 3})
			c := connectTo(t, n.Address)
			watch := startCache(t, c.KV("users"))
			putOn(t, c, "users", "a", "1")
			putOn(t, c, "users", "b", "2")
			putOn(t, c, "users.eu", "b", "3")
			putOn(t, c, "staff", "c", "4")
			watch.has(table{"a": "1", "b": "3", "c": "4"})
			if want := []string{"a=1", "b=2", "b=3", "c=4"}; !slices.Equal(watch.entries, want) {
				t.Errorf("the watch has yielded %q, want %q", watch.entries, want)
			}
			test.change(t, n, st)
			watch.has(test.want)
			for _, key := range []string{"a", "b", "c"} {
				e, err := c.KV("users").Get(Short(t), key)
				if err != nil && !errors.Is(err, client.ErrUnknownKey) || string(e.Value) != test.want[key] {
					t.Errorf("Get of %s: %q, %v", key, e.Value, err)
				}
			}
		})
	}
}

func TestWatchGetsOnlyTheSubjectsThatItMayRead(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	CreateOn(t, n, catalog.StreamSpec{Name: "users", KeepLatest: 1, Partitions: 2})
	AddRules(t, n, Allow("writer", auth.RightPublish, ">"), Allow("reader", auth.RightRead, "users"), Allow("reader", auth.RightRead, "users.eu"))
	writer := connectTo(t, n.Address, client.WithCertificates(ca.Client("writer")))
	watch := startCache(t, connectTo(t, n.Address, client.WithCertificates(ca.Client("reader"))).KV("users"))
	putOn(t, writer, "users", "a", "1")
	putOn(t, writer, "users.eu", "b", "2")
	putOn(t, writer, "users.us", "hidden", "secret")
	watch.has(map[string]string{"a": "1", "b": "2"})
	putOn(t, writer, "users.us", "a", "secret")
	watch.has(map[string]string{"b": "2"})
	if got, want := slices.Sorted(slices.Values(watch.entries)), []string{"a=", "a=1", "b=2"}; !slices.Equal(got, want) {
		t.Errorf("the watch has yielded %q, want %q", got, want)
	}

	granted := AddRules(t, n, Allow("reader", auth.RightRead, "users.>"))
	watch.has(map[string]string{"a": "secret", "b": "2", "hidden": "secret"})
	RemoveRules(t, n, granted)
	watch.has(map[string]string{"b": "2"})
}
