//go:build sim

package sim

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The leader of a stream fails, and stays so. Clients of all protocols have used it before, through nodes with and
// without a replica.
func TestEveryProtocolLeavesAFailedLeader(t *testing.T) {
	for _, fault := range []string{"kill", "power", "isolate", "hungdisk", "fulldisk"} {
		t.Run(fault, func(t *testing.T) {
			w := newCluster(t, 4)
			w.create(&adminv1.Stream{Name: "a", Partitions: 1})
			leader := w.leader("a")
			all := map[string]publisher{"gRPC": w.grpcPublisher("a"), "Kafka": w.kafkaPublisher("a")}
			for _, m := range w.machines {
				all[fmt.Sprint("NATS", m.id)] = w.natsPublisher("a", m)
				if m != leader {
					all[fmt.Sprint("HTTP", m.id)] = w.httpPublisher("a", m)
				}
			}
			w.publishWithEach(all, "before", 10*time.Second)
			faults[fault](&trial{world: w}, leader)
			time.Sleep(time.Second)
			limit := *progressLimit
			if fault == "power" {
				limit = time.Minute // franz-go waits 20 s for a silent broker, and may then ask it for metadata
			}
			w.publishWithEach(all, "during", limit)
		})
	}
}

// publishWithEach repeats each publish until it succeeds. The last attempt begins within the limit.
func (w *world) publishWithEach(all map[string]publisher, id string, limit time.Duration) {
	var calls sync.WaitGroup
	for _, name := range namesOf(all) {
		calls.Go(func() {
			began := time.Now()
			w.ok(within(limit, func() error {
				ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
				defer cancel()
				_, err := all[name](ctx, name+id)
				return err
			}), name)
			w.say("%s: %s took %.1f s", id, name, time.Since(began).Seconds())
		})
	}
	calls.Wait()
}

func (w *world) natsPublisher(subject string, first *machine) publisher {
	js := w.connectNATS(first.ip.String() + natsPort)
	return func(ctx context.Context, id string) (uint64, error) {
		ack, err := js.Publish(ctx, subject, valueOf(id), jetstream.WithMsgID(id))
		if err != nil {
			return 0, err
		}
		return ack.Sequence - 1, nil
	}
}

func (w *world) kafkaPublisher(topic string) publisher {
	c := w.connectKafka()
	return func(ctx context.Context, id string) (uint64, error) {
		record, done := &kgo.Record{Topic: topic, Value: valueOf(id)}, make(chan error, 1)
		c.Produce(w.ctx, record, func(_ *kgo.Record, err error) { done <- err })
		select {
		case err := <-done:
			return uint64(record.Offset), err
		case <-ctx.Done(): // franz-go cancels no record that it has sent
			return 0, ctx.Err()
		}
	}
}
