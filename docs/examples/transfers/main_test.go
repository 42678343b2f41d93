package main

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
)

func TestBook(t *testing.T) {
	node := brokertest.Start(t)
	c := node.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	transfer := func(text string) client.Message {
		return client.Message{Subject: "transfers", Key: []byte("in order"), Value: []byte(text)}
	}
	if _, err := c.PublishAll(ctx, transfer("anna ben 30"), transfer("anna ben 30.50"), transfer("ben carl 5")); err != nil {
		t.Fatal(err)
	}
	ledger, err := c.Subscribe(ctx, "ledger", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	go book(ctx, c)
	var got []string
	for entry, err := range ledger.All(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if got = append(got, string(entry.Key)+" "+string(entry.Value)); len(got) == 4 {
			break
		}
	}
	if want := []string{"anna -30", "ben 30", "ben -5", "carl 5"}; !slices.Equal(got, want) {
		t.Errorf("the ledger has %q, want %q", got, want)
	}
}

// The guide shows the body of book.
func TestGuide(t *testing.T) {
	source, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	guide, err := os.ReadFile("../../guides/exactly-once.md")
	if err != nil {
		t.Fatal(err)
	}
	_, body, found := strings.Cut(strings.ReplaceAll(string(source), "\n\t", "\n"), "c *client.Client) error {\n")
	if !found || !strings.Contains(string(guide), strings.TrimSuffix(body, "}\n")) {
		t.Errorf("the guide lacks:\n%s", body)
	}
}
