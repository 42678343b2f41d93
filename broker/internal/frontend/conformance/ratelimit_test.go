//go:build sim || faults

package conformance_test

import (
	"slices"
	"strings"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// exceedRate gives the stream the lowest rate limit, and has a record use that up for so many seconds.
func (c *cell) exceedRate(seconds int) {
	c.must(c.persist(func(c *cell) ([]string, error) {
		return failure(Operator(c.site.nodes[0]).UpdateStream(c.ctx, c.name, catalog.StreamUpdate{RateLimit: new(uint64(wire.LeastRateLimit))}, false))
	}))
	c.site.confirm(c.t)
	m := client.Message{Subject: c.name + ".filler", Value: []byte(filler + strings.Repeat("x", seconds*wire.LeastRateLimit))}
	if c.spec.Restoring {
		c.must(nil, c.admin.restore(c, c.end, m))
	} else {
		c.must(failure(c.asAdmin().Publish(c.ctx, m)))
	}
	c.end++
}

// throttled reports whether a node has had a batch of the stream wait.
func (c *cell) throttled() bool {
	for _, n := range c.site.nodes {
		if slices.ContainsFunc(n.Failures.Recent(), func(f diagnose.Failure) bool { return f.Kind == diagnose.Throttled && f.Stream == c.stream.ID }) {
			return true
		}
	}
	return false
}

// A record above the rate waits, and is stored. A tombstone does not wait.
func waitsForRate(c *cell) {
	if c.op == put && c.deletes() {
		ignoresRate(c)
		return
	}
	c.build()
	if c.door == framesDoor { // it sends nothing again
		c.exceedRate(600)
		c.refusedWith(wire.CodeOverloaded)
	} else {
		c.exceedRate(3)
		c.stores()
	}
	if !c.throttled() {
		c.t.Error("the record has not waited")
	}
}

// The operation succeeds although publishers have to wait for minutes.
func ignoresRate(c *cell) {
	c.build()
	c.exceedRate(600)
	if c.succeeds(); c.throttled() {
		c.t.Error("the operation has waited")
	}
}
