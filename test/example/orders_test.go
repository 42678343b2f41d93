// Package example is the test that docs/guides/testing.md shows.
package example

import (
	"testing"

	"github.com/tidewire/tidewire/broker/brokertest"
	"github.com/tidewire/tidewire/client/go"
)

func TestOrderIsStored(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t).Client()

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

func TestOrdersSurviveTheLeader(t *testing.T) {
	t.Parallel()
	nodes := brokertest.Start(t, brokertest.WithNodes(3))
	nodes.CreateStream(t, client.StreamConfig{Name: "orders"})

	for i := range uint64(2) {
		nodes.KillLeader(t, "orders", 0)
		ack, err := nodes.Client().Publish(t.Context(), client.Message{Subject: "orders.new"}) // waits for the next leader
		if err != nil || ack.Offset != i {
			t.Fatalf("order %d: %v, %v", i, ack, err)
		}
		nodes.Restart(t)
	}
}
