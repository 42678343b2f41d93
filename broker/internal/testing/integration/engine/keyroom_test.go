//go:build sim

package engine_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestKeysFillTheirBudget(t *testing.T) {
	nodes, ctx := nodetest.StartCluster(t, 3), t.Context()
	st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3, KeepLatest: 1})
	leader := nodetest.LeaderOf(t, nodes, st)
	for _, n := range nodes {
		n.Memory.Keys.Add(n.Memory.Keys.Limit())
	}
	const room = 50
	leader.Memory.Keys.Add(-room * 64)
	c, err := client.Connect(ctx, leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range room + 5 {
		if _, err := c.KV("users").Put(ctx, fmt.Sprint(i), []byte("v")); (err == nil) != (i < room) {
			t.Fatalf("key %d: %v", i, err)
		}
	}
	onlyNewKeysFail := func() {
		var answered sync.WaitGroup
		for i := range 3 * room {
			m, want := client.Message{Subject: "users", Key: fmt.Append(nil, i/3)}, error(nil)
			if i%3 == 0 {
				m.Headers = []client.Header{{Name: wire.DeletedHeader}}
			} else if i%3 == 1 {
				m.Key, want = fmt.Append(nil, "new", i), client.ErrLimit
			}
			answered.Add(1)
			if err := c.PublishAsync(ctx, m, func(_ client.Ack, err error) {
				defer answered.Done()
				if !errors.Is(err, want) {
					t.Errorf("record %d: %v, want %v", i, err, want)
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		answered.Wait()
		if keys, err := c.KV("users").Keys(ctx); len(keys) != room {
			t.Fatalf("%d keys, %v", len(keys), err)
		}
	}
	onlyNewKeysFail()
	nodetest.StopNode(t, leader) // the next one is above its budget
	if left := leader.Memory.Keys.Limit() - leader.Memory.Keys.Used(); left != room*64 {
		t.Errorf("a closed replica leaves %d bytes", left)
	}
	if _, err := c.KV("users").Put(ctx, "0", nil); err != nil {
		t.Fatal(err)
	}
	onlyNewKeysFail()

	leader = nodetest.LeaderOf(t, slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader }), st)
	if _, err := nodetest.Operator(leader).Erase(ctx, api.Erase{Stream: st.ID}); err != nil {
		t.Fatal(err)
	}
	nodetest.Eventually(t, "a purge frees the memory", func() bool { return leader.Memory.Keys.Used() == leader.Memory.Keys.Limit() })
}
