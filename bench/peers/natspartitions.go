package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// partitionStreams returns the names of the streams that emulate partitions, which JetStream does not have: one stream
// for each partition. The name of a stream is also its subject.
func partitionStreams(spec Spec) []string {
	names := []string{subject}
	for i := 1; i < spec.Partitions; i++ {
		names = append(names, fmt.Sprintf("%s-%d", subject, i))
	}
	return names
}

// natsPartitioned chooses the stream of a record as Tidewire chooses its partition.
type natsPartitioned struct {
	bench.Publisher
	streams []string
}

// routed returns m with the subject of the stream that its key belongs to.
func (p natsPartitioned) routed(m client.Message) client.Message {
	m.Subject = p.streams[wire.PartitionOf(m.Subject, m.Key, uint32(len(p.streams)))]
	return m
}

func (p natsPartitioned) Publish(ctx context.Context, m client.Message) (client.Ack, error) {
	return p.Publisher.Publish(ctx, p.routed(m))
}

func (p natsPartitioned) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	return p.Publisher.PublishAsync(ctx, p.routed(m), done)
}

// Join reads each stream with a durable pull consumer. Like a member of a Tidewire group, it commits an offset now and
// then, and does not acknowledge each message.
func (j *jetStream) Join(ctx context.Context, address string, spec Spec) (_ *bench.Route, err error) {
	nc, err := j.dialLeader(ctx, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	route := &bench.Route{Close: func() { cancel(nil); nc.Close() }}
	defer func() {
		if err != nil {
			route.Close()
		}
	}()
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	arrived := make(chan []byte, steadyInFlight)
	err = createAll(partitionStreams(spec), func(name string) error {
		c, err := js.CreateConsumer(ctx, name, jetstream.ConsumerConfig{
			Durable:       groupName,
			AckPolicy:     jetstream.AckAllPolicy,
			MaxAckPending: -1,
		})
		if err != nil {
			return err
		}
		committed := time.Now()
		_, err = c.Consume(func(m jetstream.Msg) {
			select {
			case arrived <- m.Data():
			case <-ctx.Done():
			}
			if time.Since(committed) >= commitInterval {
				committed = time.Now()
				if err := m.Ack(); err != nil {
					cancel(err)
				}
			}
			// A new consumer in a cluster may not answer its first pull; the default waits 30 s.
		}, jetstream.PullExpiry(3*time.Second))
		return err
	})
	if err != nil {
		return nil, err
	}
	route.Values = func(yield func([]byte, error) bool) {
		for more := true; more; {
			select {
			case value := <-arrived:
				more = yield(value, nil)
			case <-ctx.Done():
				yield(nil, context.Cause(ctx))
				return
			}
		}
	}
	return route, nil
}

// commitInterval is how often Join commits. It equals the interval of Tidewire's client.
const commitInterval = 200 * time.Millisecond
