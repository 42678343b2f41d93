//go:build sim

package sim

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A node in dev mode tries to create a stream for an unknown subject. It may only not have heard of the stream yet.
func TestDevModeFindsANewStream(t *testing.T) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.Dev = true }
	w.boot(3)
	leader, distant := w.machines[0], w.machines[2]
	c := must(client.Connect(w.ctx, distant.address(), client.WithDialer(w.newHost().DialContext)))
	defer c.Close()
	slow := LAN
	slow.Delay = 100 * time.Millisecond
	w.net.SetRoute(leader.ip, distant.ip, slow)
	_, err := leader.node().Catalog.CreateStream(w.ctx, catalog.StreamSpec{Name: "a", Subjects: []string{"b"}})
	w.ok(err, "create")
	if distant.node().Catalog.State().Stream("a") != nil {
		t.Fatal("the distant node knows the stream already")
	}
	if ack, err := c.Publish(w.ctx, client.Message{Subject: "b"}); err != nil || ack.Stream != "a" {
		t.Errorf("%+v, %v", ack, err)
	}
}
