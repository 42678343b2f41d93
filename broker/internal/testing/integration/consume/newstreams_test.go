//go:build sim || faults

package consume_test

import (
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

// A consumer begins before there is a stream for it. It gets the records of each stream that appears.
func TestConsumerGetsNewStreams(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	ctx := t.Context()
	c, err := client.Connect(ctx, nodes[1].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	reader, err := c.Consumer(ctx, "all", "*.new", client.FromNext())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	other, err := client.Connect(ctx, nodes[2].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for _, stream := range []string{"orders", "bills"} {
		if _, err := other.CreateStream(ctx, client.StreamConfig{Name: stream, Replicas: 1}); err != nil {
			t.Fatal(err)
		}
		if _, err := other.Publish(ctx, client.Message{Subject: stream + ".new", Value: []byte("first")}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for r, err := range reader.All(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			if r.Stream != stream || string(r.Value) != "first" {
				t.Errorf("got %s of %s", r.Value, r.Stream)
			}
			if err := reader.CommitAll(ctx); err != nil {
				t.Fatal(err)
			}
			break
		}
		t.Logf("the first record of %s came after %s", stream, time.Since(began))
	}
}
