//go:build sim

package upkeep_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// One node does not answer. The clocks of the others count all the same.
func TestClusterAsksEveryClock(t *testing.T) {
	t.Parallel()
	var hangs atomic.Bool
	wake := make(chan struct{})
	nodes := []*node.Node{StartNode(t, t.TempDir(), InCluster(nil))}
	nodes = append(nodes, StartNode(t, t.TempDir(), InCluster(nodes[0]), func(c *env.Config) {
		c.Clock = func() time.Time {
			if hangs.Load() {
				<-wake
			}
			return time.Now()
		}
	}))
	StartNode(t, t.TempDir(), InCluster(nodes[0]), func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(48 * time.Hour) }
	})
	Eventually(t, "the first node knows the others", func() bool {
		up := 0
		for _, l := range nodes[0].Peers.Mux.Links() {
			if l.Up {
				up++
			}
		}
		return up == 2
	})
	hangs.Store(true)
	defer func() { hangs.Store(false); close(wake) }()
	if nodes[0].Jobs.ClocksAgree() {
		t.Error("a clock that is two days ahead agrees")
	}
}
