package nodetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConnectConditional connects a client that knows conditions.
func ConnectConditional(t *testing.T, n *node.Node) *WireClient {
	t.Helper()
	p := Dial(t, n)
	h := Hello()
	h.Features = wire.FeatureConditions | wire.FeatureKeys | wire.FeatureLatest
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	var w wire.Welcome
	if err := w.Decode(p.Recv(wire.OpWelcome).Body); err != nil || w.Features != h.Features {
		t.Fatalf("%+v, %v", w, err)
	}
	return p
}

// PublishIf publishes a batch with conditions. The names become ids; an empty one stands for none.
func (p *WireClient) PublishIf(corr uint32, b []byte, c wire.Conditions, names ...string) {
	p.T.Helper()
	for _, name := range names {
		id := wire.IDOf(name)
		c.IDs = append(c.IDs, id[:]...)
	}
	body := c.AppendTo(slices.Clone(b))
	p.Send(wire.Frame{Op: wire.OpPublish, Version: c.Version(), Corr: corr, Body: body}.AppendTo(nil))
}

// RecvDuplicates expects a frame that reports these duplicates in the batch at sequence.
func (p *WireClient) RecvDuplicates(sequence uint64, want ...wire.Duplicate) {
	p.T.Helper()
	var d wire.Duplicates
	if err := d.Decode(p.Recv(wire.OpDups).Body); err != nil || d.Sequence != sequence ||
		!slices.Equal(d.Records, want) || d.Quorum != 1 || d.Voters != 1 {
		p.T.Fatalf("%+v (%v), want %+v of the batch at %d", d, err, want, sequence)
	}
}

// PublishIfKey publishes one record with a condition on its key, until the node has decided. It returns the offset, or
// the refusal.
func (p *WireClient) PublishIfKey(
	corr uint32, b []byte, sequence uint64, rule wire.KeyCondition, at uint64,
) (offset uint64, refusal *wire.Error) {
	p.T.Helper()
	for {
		p.PublishIf(corr, b, wire.Conditions{Key: rule, Offset: at})
		f, err := p.Read()
		if err != nil {
			p.T.Fatal(err)
		}
		if f.Op == wire.OpAck {
			var a wire.Ack
			if err := a.Decode(f.Body); err != nil || a.Sequence != sequence {
				p.T.Fatal(a, err)
			}
			return a.Offset, nil
		}
		refusal = new(wire.Error)
		if err := refusal.Decode(f.Body); err != nil || refusal.Code != wire.CodeUndecided {
			return 0, refusal
		}
	}
}

// Fill publishes batches and waits for their acks.
func (p *WireClient) Fill(st wire.StreamInfo, partition uint32, batches ...[]Message) {
	p.T.Helper()
	corr, _ := p.Open(st, wire.Open{Partition: partition})
	var out []byte
	sequence := uint64(0)
	for _, messages := range batches {
		out = wire.AppendPublish(out, corr, Batch(p.T, sequence, messages...))
		sequence += uint64(len(messages))
	}
	p.Send(out)
	p.Acks(corr, 0, sequence)
	p.Send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.Recv(wire.OpOK)
}

// Fetch sends a FETCH, and returns the records of its answer.
func (p *WireClient) Fetch(q wire.Fetch) (wire.RecordsHeader, []Delivered) {
	p.T.Helper()
	p.Send(q.AppendTo(nil, p.Next()))
	return Records(p.T, p.Recv(wire.OpRecords))
}

// ConnectLatest connects a client that knows streams with KeepLatest.
func ConnectLatest(t testing.TB, n *node.Node) *WireClient {
	t.Helper()
	p := Dial(t, n)
	h := Hello()
	h.Features = wire.FeatureLatest
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	return p
}

// Latest asks a node for the newest records of a key.
func (p *WireClient) Latest(stream uint64, key string, count uint32) []string {
	p.T.Helper()
	q := wire.Fetch{Stream: stream, Read: wire.ReadLinearizable, Latest: count, Key: key}
	p.Send(q.AppendTo(nil, p.Next()))
	_, got := Records(p.T, p.Recv(wire.OpRecords))
	var all []string
	for _, r := range got {
		all = append(all, r.Value)
	}
	return all
}

// Put publishes the numbers [from, to), each with one of keys keys, and waits until they are acknowledged.
func (p *WireClient) Put(st wire.StreamInfo, from, to, keys int) {
	p.T.Helper()
	corr, _ := p.Open(st, wire.Open{})
	long := strings.Repeat("v", 300)
	for i := from; i < to; i++ {
		p.Send(wire.AppendPublish(nil, corr, Batch(p.T, uint64(i-from), Message{
			Subject: "users",
			Key:     fmt.Sprintf("key-%d", i%keys),
			Value:   fmt.Sprintf("%d %s", i, long),
		})))
		if (i-from)%100 != 99 && i != to-1 {
			continue
		}
		for acked := uint64(0); acked <= uint64(i-from); {
			var a wire.Ack
			if err := a.Decode(p.Recv(wire.OpAck).Body); err != nil {
				p.T.Fatal(err)
			}
			acked = a.Sequence + a.Count
		}
	}
	p.Send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.Recv(wire.OpOK)
}

// Idempotent opens an idempotent producer.
var Idempotent = wire.Open{Idempotent: true}
