//go:build long && !race

package httpapi_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Each client has its own host and TLS connection, and the publishers leave theirs open.
func TestIdleClientsAreCheap(t *testing.T) {
	// The clients share the heap, so the limit applies only to the node's budgets, not to the garbage collector.
	// On a busy machine, a collection of that heap can delay a TLS handshake for seconds.
	n, u := visitSecure(t, func(c *env.Config) { c.MemoryLimit, c.OwnsProcess, c.HandshakeTimeout = 768<<20, false, time.Minute })
	u.ctx = t.Context()
	web, pay := team(t, n, catalog.StreamSpec{Name: "web"}), team(t, n, catalog.StreamSpec{Name: "pay"})
	readers := make([]*source, 5000)
	for host := range readers {
		readers[host] = u.from(host).follow("web", web...)
	}
	for host := range 10_000 {
		u.from(host).do(200, "POST /v1/publish/pay", "", pay...)
	}
	u.follow("pay", pay...)
	u.do(200, "POST /v1/publish/web", "to all", web...)
	for _, s := range readers {
		s.values("to all")
	}
}
