package client

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// kvNode returns a client with a store, whose node has these optional features. The client knows that the stream keeps the newest records of each key.
func kvNode(t *testing.T, features wire.Features) (*peer, *KV) {
	t.Helper()
	n := newNetwork(t, "a:1")
	for _, node := range n.nodes {
		node.welcome.Features |= features
	}
	c := n.connect("a:1")
	p := n.accept("a:1")
	users := c.KV("orders")
	got := async(func() (KVEntry, error) { return users.Get(t.Context(), "a") })
	p.metadata(orders(1))
	p.newest(40)
	if r := wait(t, got); !errors.Is(r.err, ErrUnknownKey) {
		t.Fatal(r.err)
	}
	return p, users
}

// newest answers a FETCH for the newest record of a key: there is none, or one at end-1 with these values.
func (p *peer) newest(end uint64, values ...string) {
	p.t.Helper()
	f := p.next(wire.OpFetch)
	if f.Version != 2 {
		p.t.Fatalf("FETCH of version %d", f.Version)
	}
	if len(values) == 0 {
		p.send(recordsFrame(f.Corr, 0, end, end))
		return
	}
	p.send(recordsFrame(f.Corr, 0, end-1, end, newBatch(values...)))
}

func TestKVConditions(t *testing.T) {
	p, users := kvNode(t, 0)
	r := async(func() (uint64, error) { return users.Update(t.Context(), "a", []byte("1"), 39) })
	corr, _ := p.open(0)
	want := func(sequence uint64, key wire.KeyCondition, offset uint64) {
		t.Helper()
		if s := p.publish().want(t, sequence, "1"); s.version != 2 || s.conditions.Key != key || s.conditions.Offset != offset {
			t.Fatalf("version %d, %+v", s.version, s.conditions)
		}
	}
	refuse := func(sequence, newest uint64) {
		p.fail(corr, wire.Error{Code: wire.CodeKeyChanged, Bits: wire.ErrorOneBatch, Sequence: sequence, Value: newest})
	}
	want(0, wire.KeyAt, 39)
	refuse(0, 30)       // by a deposed leader
	p.newest(40, "old") // its revision is 39
	want(1, wire.KeyAt, 29)
	refuse(1, 40)
	p.newest(40, "old")
	want(2, wire.KeyAt, 39)
	p.ack(corr, 2, 1, 40)
	if got := wait(t, r); got.err != nil || got.value != 40 {
		t.Fatal(got)
	}
	r = async(func() (uint64, error) { return users.Create(t.Context(), "a", []byte("1")) })
	want(3, wire.KeyFree, 0)
	refuse(3, 41)
	p.newest(41, "new")
	if got := wait(t, r); !errors.Is(got.err, ErrKeyChanged) {
		t.Fatal(got)
	}
}
