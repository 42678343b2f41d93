package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
)

func TestWork(t *testing.T) {
	node, err := broker.Start(t.Context(), broker.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop(context.Background())
	c, err := client.Connect(t.Context(), node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, stream := range []string{"mail", "dead"} {
		if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: stream}); err != nil {
			t.Fatal(err)
		}
	}
	for _, to := range []string{"nobody", "anna@example.org", "ben@example.org"} {
		if _, err := c.Publish(t.Context(), client.Message{Subject: "mail.welcome", Value: []byte(to)}); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	sent := make(chan string, 2)
	go work(ctx, c, func(_, to string) error {
		if to == "ben@example.org" {
			return errors.New("no connection") // comes again in ten seconds
		}
		sent <- to
		return nil
	})
	if to := <-sent; to != "anna@example.org" {
		t.Errorf("sent to %s", to)
	}
	dead, err := c.Subscribe(ctx, "dead.mail", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	for letter, err := range dead.All(ctx) {
		reason, _ := letter.Header("Tidewire-Reason")
		if err != nil || string(letter.Value) != "nobody" || string(reason) != "not an address" {
			t.Errorf("dead letter %s, reason %s, error %v", letter.Value, reason, err)
		}
		break
	}
}
