//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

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

// A node with a hung disk cannot learn that it was deposed. librdkafka asks the node that it is connected to.
func TestKafkaLeavesAHungLeader(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 1})
	hung, c, reader := w.leader("a"), w.connect(), w.connectKafka(kgo.ConsumeTopics("a"))
	read := func(ctx context.Context) error { return reader.PollRecords(ctx, 1).Err() }
	w.succeeds("publish", time.Second, publishOne(c, "a"))
	w.succeeds("read", 10*time.Second, read)

	hung.disk.Hung = true
	w.succeeds("publish", *progressLimit, publishOne(c, "a"))
	w.succeeds("read", *progressLimit, read)
	w.succeeds("publish", time.Second, publishOne(c, "a"))
	w.succeeds("read", *progressLimit, read)
	got := must(kmsg.NewPtrMetadataRequest().RequestWith(w.ctx, w.connectKafka().Broker(hung.id)))
	if leader := got.Topics[0].Partitions[0].Leader; int(leader) == hung.id {
		t.Errorf("node %d names itself as the leader", leader)
	}
}

// The request arrives before the node knows that its disk hangs, and the client would wait a minute for the response.
func TestKafkaProduceOutlivesAHungLeader(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 1})
	hung, producer := w.leader("a"), w.connectKafka(kgo.ProduceRequestTimeout(time.Minute))
	for offset := range int64(2) {
		began := time.Now()
		got := must(producer.ProduceSync(w.ctx, &kgo.Record{Topic: "a"}).First())
		if took := time.Since(began); got.Offset != offset || took > 25*time.Second {
			t.Errorf("record %d got offset %d after %v", offset, got.Offset, took)
		}
		hung.disk.Hung = true
	}
}

// The hung node leads the stream and the catalog, so it is also the coordinator of Kafka's consumer groups.
func TestConsumersLeaveAHungLeader(t *testing.T) {
	r := &trial{world: newCluster(t, 4)}
	r.create(&adminv1.Stream{Name: "a", Partitions: 1})
	hung, c, acked := r.leader("a"), r.connect(), ledger{}
	if hung != r.leaderOfCatalog() {
		t.Fatal("the first node should lead the stream and the catalog")
	}
	var nats []ledger
	for _, m := range r.machines {
		config := jetstream.ConsumerConfig{Durable: fmt.Sprint("d", m.id), AckWait: 5 * time.Second}
		nats = append(nats, ledger{})
		go r.consumeNATS(must(r.connectNATS(m.ip.String()+natsPort).CreateConsumer(r.ctx, "a", config)), nats[m.id-1])
	}
	member := r.connectKafka(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("a"), kgo.DisableAutoCommit())
	seen := ledger{}
	for _, hung.disk.Hung = range []bool{false, true, true} {
		r.publishMore(c, "a", 1, acked)
		r.await("Kafka", time.Minute, func() error {
			ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
			defer cancel()
			if seen.covers(acked) != nil {
				member.PollFetches(ctx).EachRecord(seen.addKafka)
			}
			return errors.Join(seen.covers(acked), member.CommitUncommittedOffsets(ctx))
		})
		r.await("NATS", *progressLimit, func() error {
			if i := slices.IndexFunc(nats, func(l ledger) bool { return len(l) < len(acked) }); i >= 0 {
				return fmt.Errorf("the client of node %d has %d of %d records", i+1, len(nats[i]), len(acked))
			}
			return nil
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
