//go:build sim

package engine_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestKeysCountRightAfterAStart(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	start := func(limit int64) (*node.Node, *client.Client) {
		n := nodetest.StartNode(t, dir, func(c *env.Config) { c.MemoryLimit = limit })
		c, err := client.Connect(ctx, n.Addr().String())
		must(err)
		return n, c
	}
	const limit = 64 << 20
	n, c := start(2 * limit)
	for _, name := range []string{"large", "empty"} {
		nodetest.CreateOn(t, n, catalog.StreamSpec{Name: name, KeepLatest: latest.MaxKeep})
	}
	for i := range limit/4/latest.KeyBytes(latest.MaxKeep) + 1 {
		must(c.PublishAsync(ctx, client.Message{Subject: "large", Key: fmt.Append(nil, i)}, nil))
	}
	must(c.Flush(ctx))
	must(c.Close())
	nodetest.StopNode(t, n)

	_, c = start(limit)
	defer c.Close()
	for _, name := range []string{"empty", "large"} {
		if _, err := c.KV(name).Put(ctx, "new", nil); !errors.Is(err, client.ErrLimit) {
			t.Errorf("a new key in %s: %v", name, err)
		}
	}
	_, err := c.KV("large").Put(ctx, "1", nil)
	must(err)
	must(c.KV("large").Delete(ctx, "2"))
}
