//go:build sim

package sim

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

type natsDialer struct{ host *Host }

func (d natsDialer) Dial(_, address string) (net.Conn, error) {
	return d.host.Dial(context.Background(), address, nats.DefaultTimeout)
}

func (w *world) connectNATS(addresses string) jetstream.JetStream {
	return must(jetstream.New(must(nats.Connect(addresses, nats.SetCustomDialer(natsDialer{w.newHost()}),
		nats.SkipHostLookup(), nats.MaxReconnects(-1), nats.PingInterval(3*time.Second),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { w.say("  nats: %v", err) })))))
}

// natsWork runs a work queue with nats.go. Each message is stored once and delivered, and the stream ends empty.
func (r *trial) natsWork() {
	all := r.addresses(natsPort, nil)
	js := r.connectNATS(all)
	stream := must(js.CreateStream(r.ctx, jetstream.StreamConfig{Name: "N", Subjects: []string{"n.>"}, Replicas: r.replicas,
		Retention: jetstream.WorkQueuePolicy, Duplicates: time.Hour}))
	consumer := must(r.connectNATS(all).CreateConsumer(r.ctx, "N", jetstream.ConsumerConfig{Durable: "d", AckWait: 10 * time.Second}))
	acked, seen := ledger{}, ledger{}
	r.goWriter("the NATS producer", func() {
		for r.pause(200 * time.Millisecond) {
			id := fmt.Sprint(len(acked)) // the same again after an error
			if a, err := js.Publish(r.ctx, "n.x", r.value(id), jetstream.WithMsgID(id)); err == nil {
				acked[id] = place{0, a.Sequence}
				r.counts["nats"]++
			}
		}
	})
	go r.consumeNATS(consumer, seen)
	r.finally(func() {
		r.awaitDelivered("N", acked, seen)
		r.await("nats", patience, func() error {
			info, err := stream.Info(r.ctx)
			if err == nil && info.State.Msgs > 0 {
				return fmt.Errorf("the work queue is not empty: %+v", info.State)
			}
			return err
		})
	})
}

// consumeNATS acks messages. A fetch must not return one whose ack was confirmed before.
func (r *trial) consumeNATS(c jetstream.Consumer, seen ledger) {
	ackedIn := map[place]int{}
	for fetch := 0; r.ctx.Err() == nil; fetch++ {
		time.Sleep(50 * time.Millisecond)
		batch, err := c.Fetch(4, jetstream.FetchMaxWait(time.Second))
		if err != nil {
			continue
		}
		for m := range batch.Messages() {
			id, at := idOf(m.Data()), place{0, must(m.Metadata()).Sequence.Stream}
			if seen.has(id) && seen[id] != at {
				r.fail("duplicate", "N: %s at %v and %v", id, seen[id], at)
			}
			if in, ok := ackedIn[at]; ok && in < fetch {
				r.fail("nats", "message %d is redelivered after its confirmed ack", at.offset)
			}
			seen[id] = at
			ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
			if m.DoubleAck(ctx) == nil {
				ackedIn[at] = fetch
			}
			cancel()
		}
	}
}
