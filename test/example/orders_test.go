// Package example is the test that docs/guides/testing.md shows.
package example

import (
	"context"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/client/go"
)

// connect starts a node that ends with the test, and returns a client of it.
func connect(t *testing.T) *client.Client {
	t.Helper()
	node, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	c, err := client.Connect(t.Context(), node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestOrderIsStored(t *testing.T) {
	c := connect(t)

	// Call your program here.
	if _, err := c.Publish(t.Context(), client.Message{Subject: "orders.new", Value: []byte("one espresso")}); err != nil {
		t.Fatal(err)
	}

	got, err := c.Fetch(t.Context(), "orders", 0)
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Records) != 1 || string(got.Records[0].Value) != "one espresso" {
		t.Errorf("the stream has %v", got.Records)
	}
}
