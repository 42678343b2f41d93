package nodetest

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// PutConsumer makes or changes a consumer of a stream, without any check. n leads its first partition.
func PutConsumer(t testing.TB, n *node.Node, stream uint64, name string, config wire.ConsumerConfig) {
	t.Helper()
	part := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: stream}])
	table := n.Catalog.State().Consumers
	c := cmp.Or(table.Reading(name, part.Replica().Stream().ForConsumers()), new(definitions.Consumer)).Next()
	c.Config = config
	change := &definitions.Change{Edits: []definitions.Edit{table.Edit(name, c)}}
	if err := n.Catalog.ChangeConsumers(t.Context(), change); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the partition has the consumer", func() bool { return part.AwaitCatalog(t.Context(), name) == nil })
}

// SeekTo moves a consumer to an offset, after a preview that must say the same. It returns how many records are
// repeated and skipped.
func (a *Api) SeekTo(consumer string, offset uint64) string {
	a.T.Helper()
	var said []string
	for _, preview := range []bool{true, false} {
		got, err := adminv1.NewConsumerServiceClient(a.Conn).SeekConsumer(a.Ctx,
			&adminv1.SeekConsumerRequest{
				Consumer:     consumer,
				To:           &adminv1.SeekConsumerRequest_Offset{Offset: offset},
				ValidateOnly: preview,
			})
		if err != nil || got.Seeks[0].AtMost {
			a.T.Fatalf("%v, %v", got, err)
		}
		said = append(said, fmt.Sprintf("repeats %d, skips %d", got.Seeks[0].Repeated, got.Seeks[0].Skipped))
	}
	if said[0] != said[1] {
		a.T.Errorf("the preview %s, the seek %s", said[0], said[1])
	}
	return said[1]
}

// PutOff makes the queue redeliver a record in an hour.
func (p *ConsumerPeer) PutOff(corr uint32, st wire.StreamInfo, offset uint64) {
	p.Send((&wire.Consumed{
		Stream:  st.ID,
		Offset:  offset,
		Count:   1,
		Outcome: wire.OutcomeRetry,
		Delay:   time.Hour,
	}).AppendTo(nil, corr))
}

// NextOfBilling asks the NATS consumer billing of the stream orders for a message, acknowledges it, and returns its
// headers and data.
func (c *NatsClient) NextOfBilling() string {
	c.T.Helper()
	c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.Inbox))
	ack, text := c.Message()
	c.Say(fmt.Sprintf("PUB %s %s 4\r\n+ACK\r\n", ack, c.Inbox))
	c.Message()
	return text
}

// ConsumerPeer is a native client with the consumer feature. Answers and records overtake each other, so it keeps the
// frames that a test does not want yet.
type ConsumerPeer struct {
	*WireClient
	kept []wire.Frame
}

// Want returns the next frame with this op. An ERROR that is not wanted ends the test.
func (p *ConsumerPeer) Want(op wire.Op) wire.Frame {
	p.T.Helper()
	if i := slices.IndexFunc(p.kept, func(f wire.Frame) bool { return f.Op == op }); i >= 0 {
		f := p.kept[i]
		p.kept = slices.Delete(p.kept, i, i+1)
		return f
	}
	for {
		f, err := p.Read()
		if err != nil {
			p.T.Fatalf("waiting for %s: %v", op, err)
		}
		if f.Op == op {
			return f
		}
		if f.Op == wire.OpError {
			var e wire.Error
			_ = e.Decode(f.Body)
			p.T.Fatalf("waiting for %s: %v", op, &e)
		}
		p.kept = append(p.kept, f)
	}
}

// Refused expects an ERROR with this code.
func (p *ConsumerPeer) Refused(code wire.Code) (e wire.Error) {
	p.T.Helper()
	if err := e.Decode(p.Want(wire.OpError).Body); err != nil || e.Code != code || e.Message == "" {
		p.T.Fatalf("got %+v, %v; want %s", e, err, code)
	}
	return e
}

// ConnectConsumer connects a client that knows consumers.
func ConnectConsumer(t testing.TB, n *node.Node) *ConsumerPeer {
	t.Helper()
	p := Dial(t, n)
	h := Hello()
	h.Features = wire.FeatureConsumers
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	return &ConsumerPeer{WireClient: p}
}

// Positions returns the configuration of a consumer group with these filters.
func Positions(filters ...string) wire.ConsumerConfig {
	return wire.ConsumerConfig{Kind: wire.KindPositions, Filters: filters}
}

// Consume joins a consumer in one partition and returns the Corr.
func (p *ConsumerPeer) Consume(
	st wire.StreamInfo, partition uint32, consumer, member string, config wire.ConsumerConfig,
) uint32 {
	p.T.Helper()
	corr := p.Next()
	q := wire.Consume{
		Stream:    st.ID,
		Partition: partition,
		Consumer:  consumer,
		Member:    member,
		Config:    config,
		Credit:    1 << 20,
	}
	if config.Kind == wire.KindQueue {
		q.MaxInFlight = 10
	}
	p.Send(q.AppendTo(nil, corr))
	if f := p.Want(wire.OpOK); f.Corr != corr {
		p.T.Fatalf("OK on %d, want %d", f.Corr, corr)
	}
	return corr
}

// Owns expects an OWNERSHIP.
func (p *ConsumerPeer) Owns(corr uint32, change wire.OwnershipChange, offset uint64) {
	p.T.Helper()
	var o wire.Ownership
	f := p.Want(wire.OpOwner)
	if err := o.Decode(f.Body); err != nil || f.Corr != corr || o != (wire.Ownership{Change: change, Offset: offset}) {
		p.T.Fatalf("OWNERSHIP %+v on %d (%v), want change %d at %d on %d", o, f.Corr, err, change, offset, corr)
	}
}

// Answer sends CONSUMED for records [from, to).
func (p *ConsumerPeer) Answer(corr uint32, st wire.StreamInfo, partition uint32, from, to uint64, outcome wire.Outcome) {
	p.T.Helper()
	p.Send((&wire.Consumed{
		Stream:    st.ID,
		Partition: partition,
		Offset:    from,
		Count:     to - from,
		Outcome:   outcome,
	}).AppendTo(nil, corr))
}

// Settled reads SETTLED frames until the node has confirmed count answers.
func (p *ConsumerPeer) Settled(count uint64) {
	p.T.Helper()
	var s wire.Settled
	for s.Count < count {
		if err := s.Decode(p.Want(wire.OpSettled).Body); err != nil || s.Count > count {
			p.T.Fatalf("SETTLED %d, %v; want %d", s.Count, err, count)
		}
	}
}

// Reads returns n records of a partition that the member owns.
func (p *ConsumerPeer) Reads(corr uint32, n int) (out []Delivered) {
	p.T.Helper()
	for len(out) < n {
		f := p.Want(wire.OpRecords)
		h, got := Records(p.T, f)
		for _, r := range got {
			if r.Offset >= h.First { // a batch travels whole
				out = append(out, r)
			}
		}
		p.Send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(nil, corr))
	}
	return out
}

// Delivered reads DELIVER frames until n records have come.
func (p *ConsumerPeer) Delivered(corr uint32, n int) (out []Delivered, deliveries uint32) {
	p.T.Helper()
	for len(out) < n {
		f := p.Want(wire.OpDeliver)
		var h wire.DeliverHeader
		if _, err := h.Decode(f.Body); err != nil || f.Corr != corr {
			p.T.Fatalf("DELIVER on %d, %v", f.Corr, err)
		}
		deliveries = h.Deliveries
		f.Body = f.Body[1:] // the test delivers no record 128 times
		_, got := Records(p.T, f)
		out = append(out, got...)
		p.Send(wire.Credit{Bytes: uint64(len(f.Body) + 1 + wire.HeaderBytes)}.AppendTo(nil, corr))
	}
	return out, deliveries
}
