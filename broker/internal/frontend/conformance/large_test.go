//go:build sim || faults

package conformance_test

import (
	"bytes"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// padding makes a value so large that it needs memory of its own. values removes it if it is complete.
var padding = strings.Repeat(".", memory.LargeBytes)

const largeLimit = memory.LargeBytes + 1<<10

func (c *cell) buildLarge() {
	c.spec.RecordLimit, c.records[targetOffset].Value = largeLimit, []byte(target+padding)
	c.build()
}

func readsLarge(c *cell) {
	c.buildLarge()
	c.finds(first, target, last)
}

func removesLarge(c *cell) {
	c.buildLarge()
	c.must(c.do())
	c.must(c.persist(func(c *cell) ([]string, error) {
		got, err := c.admin.get(c, true)
		if len(got) > 0 {
			c.t.Error("the target is still there")
		}
		return nil, err
	}))
	Erased(c.t, c.stream.ID, c.site.nodes...)
}

// deletes reports whether the way of the cell stores no value.
func (c *cell) deletes() bool {
	return strings.Contains(strings.ToLower(c.door.describe().ways[c.way].name), "delete")
}

// stores checks that the operation appends the record of the cell.
func (c *cell) stores() {
	c.must(c.do())
	var value []byte
	Eventually(c.t, "the leader has the record", func() bool {
		found, _ := ReplicaOn(c.t, c.leader(), c.stream).At(c.end, func(r *replica.Record) { value = bytes.Clone(r.Value) })
		return found
	})
	if !c.deletes() && !bytes.Equal(value, c.record.Value) {
		c.t.Errorf("the stream has %d bytes, want %d", len(value), len(c.record.Value))
	}
}

func storesLarge(c *cell) {
	c.spec.RecordLimit, c.record.Value = largeLimit, []byte(target+padding)
	c.build()
	if c.door == framesDoor { // it is an old client, without ANNOUNCE
		c.refusedWith(wire.CodeTooLarge)
		return
	}
	c.stores()
}

func refusesAboveLimit(c *cell) {
	c.spec.RecordLimit, c.record.Value = largeLimit, bytes.Repeat([]byte("x"), largeLimit+1)
	if c.door == framesDoor { // it cannot send a large record to any stream
		c.spec.RecordLimit, c.record.Value = 1<<10, c.record.Value[:1<<10+1]
	}
	c.build()
	if c.deletes() {
		c.stores()
		return
	}
	setting := "max_record_bytes"
	if c.door == natsDoor {
		setting = "max_msg_size"
	}
	if err := c.refused(); !strings.Contains(err.Error(), setting) || c.door != natsDoor && c.door != kafkaDoor && !is(err, wire.CodeTooLarge) {
		c.t.Errorf("the refusal does not name %s: %v", setting, err)
	}
}

// A copy keeps its size, whatever the limit is by now.
func restoresAboveLimit(c *cell) {
	c.spec.RecordLimit, c.record.Value = 1<<10, []byte(target+padding)
	c.build()
	c.stores()
}

// A lower limit hides no stored record.
func readsAboveLimit(c *cell) {
	c.buildLarge()
	c.must(c.persist(func(c *cell) ([]string, error) {
		return failure(Operator(c.site.nodes[0]).UpdateStream(c.ctx, c.name, catalog.StreamUpdate{RecordLimit: new(wire.RecordLimit(1 << 10))}, false))
	}))
	c.site.confirm(c.t)
	c.finds(first, target, last)
}
