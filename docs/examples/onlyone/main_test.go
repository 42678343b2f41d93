package main

import (
	"context"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
)

// One program works. When it is gone without a word, the other one takes over.
func TestTakeOver(t *testing.T) {
	node, err := broker.Start(t.Context(), broker.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop(context.Background())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := client.Connect(ctx, node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "locks", KeepLatest: 1}); err != nil {
		t.Fatal(err)
	}
	const valid = 3 * time.Second
	working, ended := make(chan string), make(chan error)
	begin := func(ctx context.Context, name string) {
		ended <- withLock(ctx, c.KV("locks"), "report", valid, func(ctx context.Context) error {
			working <- name
			<-ctx.Done()
			return ctx.Err()
		})
	}
	first, crash := context.WithCancel(ctx)
	go begin(first, "first")
	if name := <-working; name != "first" {
		t.Fatalf("%s works", name)
	}
	if _, err := c.KV("locks").Create(ctx, "report", nil); err == nil {
		t.Fatal("a second program got the lock")
	}
	second, stop := context.WithCancel(ctx)
	go begin(second, "second")
	crash()
	<-ended
	select {
	case name := <-working:
		if name != "second" {
			t.Fatalf("%s works", name)
		}
	case <-ctx.Done():
		t.Fatal("nobody has taken over")
	}
	stop()
	<-ended
}
