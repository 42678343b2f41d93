package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// drainQueue measures a Tidewire queue: as its only worker, it receives and acknowledges each record. It returns when
// the server has stored all acks.
func drainQueue(ctx context.Context, address string, spec Spec) (*bench.Result, error) {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	r := &bench.Result{Workload: "queue", Subject: subject, Partitions: 1, Connections: 1}
	began := time.Now()
	q, err := c.Queue(ctx, "workers", spec.filter())
	if err != nil {
		return nil, err
	}
	defer q.Close()
	for d, err := range q.All(ctx) {
		if err != nil {
			return nil, err
		}
		d.Ack()
		r.Bytes += uint64(len(d.Value))
		r.Records++
		if r.Records == spec.Records {
			break
		}
	}
	err = q.Flush(ctx)
	r.Took = time.Since(began)
	return r, err
}

// replayAcks is the JetStream counterpart of drainQueue, with a durable pull consumer. It uses a callback, which is
// faster than fetching batches.
func (j *jetStream) replayAcks(ctx context.Context, js jetstream.JetStream, spec Spec, count func(jetstream.Msg)) error {
	c, err := js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{
		Durable:       "workers",
		AckPolicy:     jetstream.AckExplicitPolicy,
		MaxAckPending: -1,
	})
	if err != nil {
		return err
	}
	err = consumeAll(ctx, c, spec.Records, func(m jetstream.Msg) error { count(m); return m.Ack() })
	for err == nil { // an ack has no answer, so ask how far the server has come
		var info *jetstream.ConsumerInfo
		info, err = c.Info(ctx)
		if err == nil && info.AckFloor.Stream >= spec.Records {
			break
		}
	}
	return err
}
