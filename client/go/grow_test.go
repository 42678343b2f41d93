package client

import (
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A stream gets more partitions while a record is in flight. After a lost connection, the client sends this record to its old partition again.
// Later records use the new partitions.
func TestMorePartitions(t *testing.T) {
	n, c, p, _ := publishing(t)
	o := new(outcomes)
	publish := func(value string) {
		t.Helper()
		if err := c.PublishAsync(t.Context(), message(value), o.of(value)); err != nil {
			t.Fatal(err)
		}
	}
	publish("before")
	before := p.publish()
	grown := orders(8)
	grown.MapVersion++
	p.send(topologyOf(grown).AppendTo(nil, 0, 0))
	p.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.next(wire.OpPong) // the client has read both
	publish("after")
	corr, opened := p.open(0)
	if want := wire.PartitionOf("orders.new", nil, 8); opened.Partition != want || opened.MapVersion != grown.MapVersion {
		t.Fatalf("OPEN %+v, want partition %d", opened, want)
	}
	p.publish().want(t, 0, "after")
	p.ack(corr, 0, 1, 7)
	p.hangUp()

	p = n.accept("a:1")
	corr, opened = p.open(before.first)
	if opened.Partition != 0 || opened.MapVersion != grown.MapVersion {
		t.Fatalf("OPEN %+v, want partition 0", opened)
	}
	if again := p.publish(); again.bytes != before.bytes {
		t.Fatalf("sent again with other bytes: sequence %d, %v", again.first, again.values)
	}
	done := flush(t, c)
	p.ack(corr, before.first, 1, 41)
	wantFlushed(t, done)
	o.want(t, "after@7", "before@41")
}
