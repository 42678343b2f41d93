package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
)

// start starts a node with the stream orders, and returns its address.
func start(t *testing.T) string {
	t.Helper()
	node, err := broker.Start(t.Context(), broker.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Stop(context.Background()) })
	c := connect(t, node.Addr().String())
	if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "orders", Partitions: 2}); err != nil {
		t.Fatal(err)
	}
	return node.Addr().String()
}

func connect(t *testing.T, address string) *client.Client {
	t.Helper()
	c, err := client.Connect(t.Context(), address, client.WithCloseTimeout(0))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// The copy is interrupted again and again before it has committed anything. Each record is there once, and those of a key are in order.
func TestCopy(t *testing.T) {
	const runs, records = 5, 200
	from, to := start(t), start(t)
	publisher, reader := connect(t, from), connect(t, to)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	copies, err := reader.Subscribe(ctx, "orders.>", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer copies.Close()
	next := make(map[string]int) // by key
	copied := 0
	for run := range runs {
		for i := range records {
			m := client.Message{Subject: "orders.new", Key: fmt.Append(nil, i%5), Value: fmt.Append(nil, (run*records+i)/5)}
			if err := publisher.PublishAsync(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := publisher.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		copying, crash := context.WithCancel(ctx)
		ended := make(chan error, 1)
		source, target := connect(t, from), connect(t, to)
		go func() { ended <- copyRecords(copying, source, target, "orders.>") }()
		for r, err := range copies.All(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			if want := fmt.Sprint(next[string(r.Key)]); string(r.Value) != want {
				t.Fatalf("run %d: record %s of key %s, want %s", run, r.Value, r.Key, want)
			}
			next[string(r.Key)]++
			if copied++; copied >= (run+1)*records-records/2 && run < runs-1 || copied == runs*records {
				break
			}
		}
		crash()
		<-ended
		source.Close()
		target.Close()
	}
}
