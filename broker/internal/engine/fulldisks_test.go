//go:build sim

package engine_test

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client that does not wait for space fails only if the partition cannot take its record.
func TestFailFastOnFullDisks(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	roomy := *nodes[0].Config()
	publish := func() error {
		c, err := client.Connect(t.Context(), nodes[1].Addr().String(), client.WithFailFast(true))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Publish(Short(t), client.Message{Subject: "a"})
		return err
	}
	fill := func(n *node.Node) {
		FillDisk(t, n)
		Eventually(t, "the disk stays full", n.Disk.Space.Stays.Load)
	}
	st := CreateOn(t, nodes[0], cluster.StreamSpec{Name: "a", Replicas: 3})
	fill(nodes[0])
	Eventually(t, "the full node leads again, as it may after an election", func() bool {
		_, err := nodes[1].Placer.Transfer(Short(t), api.TransferRequest{Stream: st, To: nodes[0].Identity.Node})
		return err == nil
	})
	if err := publish(); err != nil {
		t.Errorf("with one full disk: %v", err)
	}
	fill(nodes[1])
	fill(nodes[2])
	if e, ok := errors.AsType[*client.Error](publish()); !ok || e.Detail != wire.DetailDiskFull || e.Transient {
		t.Errorf("with three full disks: %v", e)
	}
	for _, n := range nodes {
		cfg := *n.Config()
		cfg.MinFree = roomy.MinFree
		if _, _, err := n.Reconfigure(cfg); err != nil {
			t.Fatal(err)
		}
	}
	if err := publish(); err != nil {
		t.Errorf("right after space was freed: %v", err)
	}
}
