package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestClientCommands(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	c.ok("stream", "create", "orders")
	const hostile = "shop\x1b[2J\u009b\nsecond line"
	for name, records := range map[string]int{hostile: 3, "billing": 0} {
		cl, err := client.Connect(t.Context(), n.Addr().String(), client.WithName(name))
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		for range records {
			if _, err := cl.Publish(t.Context(), client.Message{Subject: "orders.new"}); err != nil {
				t.Fatal(err)
			}
		}
	}
	list := func(args ...string) (out clientsJSON) {
		if err := json.Unmarshal([]byte(c.ok(append([]string{"client", "ls", "--json"}, args...)...)), &out); err != nil {
			t.Fatal(err)
		}
		return out
	}
	shop := list("--sort", "publishes").Clients[0]
	if !strings.HasPrefix(shop.Name, hostile) || shop.Published.Records != 3 || shop.Published.RecordsPerSecond == 0 ||
		shop.Protocol != "native" || shop.Door != "native" {
		t.Fatalf("%+v", shop)
	}
	if got := list("--stream", "orders", "--node", "1", "--door", "native").Clients; len(got) != 1 || got[0].ID != shop.ID {
		t.Errorf("%+v", got)
	}
	if native, nats := list("--protocol", "native").Clients, list("--protocol", "nats").Clients; len(native) == 0 || len(nats) != 0 {
		t.Errorf("--protocol native lists %+v, and nats %+v", native, nats)
	}
	if out := c.ok("__complete", "client", "ls", "--protocol", ""); !strings.Contains(out, "kafka\n") {
		t.Errorf("--protocol completes to %q", out)
	}
	if r := c.run("client", "ls", "--door", "nats"); r.code != 0 || r.out != "" || r.err != "no client was found\n" {
		t.Errorf("%+v", r)
	}
	for _, args := range []string{"ls", "ls -o wide", "ls -o yaml", "show " + shop.ID} {
		if out := c.ok(strings.Fields("client " + args)...); strings.ContainsAny(out, "\x1b\u009b") || strings.Contains(out, "\nsecond") || !strings.Contains(out, "shop") {
			t.Errorf("%s prints %q", args, out)
		}
	}
	if out := c.ok("client", "show", shop.ID); !strings.Contains(out, "publish: stream orders") || !strings.Contains(out, "3 records") {
		t.Error(out)
	}
	for args, want := range map[string]string{"show": shop.ID, "disconnect": shop.ID, "ls --stream": "orders", "ls --node": "1", "ls --sort": "idle"} {
		if out := c.ok(append(strings.Fields("__complete client "+args), "")...); !strings.Contains(out, want) {
			t.Errorf("%s is completed with %q", args, out)
		}
	}

	for args, words := range map[string]string{"ls --door smtp": "none of native", "ls --sort size": "none of age", "show": "ID",
		"ls --protocol smtp": "none of native", "ls --protocol nats --door http": "give one of them",
		"disconnect": "either", "disconnect --user a " + shop.ID: "either"} {
		c.fails(problem.ExitUsage, strings.Fields("client "+args), words)
	}
	for args, words := range map[string]string{"ls --node 7": "no node 7", "ls --stream none": "no stream", "show billing": "not the id of a client",
		"show 1-aaaaaaaaaa": "TW-4114", "disconnect billing " + shop.ID: "not the id of a client"} {
		c.fails(problem.ExitError, strings.Fields("client "+args), words)
	}
	if r := c.run("client", "disconnect", "--user", "nobody"); r.code != 0 || r.err != "no client is connected as nobody\n" {
		t.Errorf("%+v", r)
	}
	if r := c.run("client", "disconnect", shop.ID, "1-aaaaaaaaaa"); r.code != problem.ExitError || !strings.HasPrefix(r.out, "client "+shop.ID) ||
		!strings.Contains(r.err, "not connected: 1-aaaaaaaaaa") {
		t.Errorf("%+v", r)
	}
	waitFor(t, "the client connects again", func() bool {
		return slices.ContainsFunc(list().Clients, func(one clientJSON) bool { return one.Name == shop.Name && one.ID != shop.ID })
	})
}
