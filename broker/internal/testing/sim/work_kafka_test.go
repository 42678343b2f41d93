//go:build sim

package sim

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// connectKafka returns a client for any fault. By default, franz-go fails its records if a node crashes before its first
// response on a connection.
func (w *world) connectKafka(options ...kgo.Opt) *kgo.Client {
	return w.defaultKafka(append(options, kgo.AlwaysRetryEOF())...)
}

func (w *world) defaultKafka(options ...kgo.Opt) *kgo.Client {
	h := w.newHost()
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.Dial(ctx, address, 10*time.Second)
	}
	brokers := strings.Split(w.addresses(clientPort, nil), ",")
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(brokers...), kgo.Dialer(dial))...))
}

func (l ledger) addKafka(r *kgo.Record) {
	l[idOf(r.Value)] = place{uint32(r.Partition), uint64(r.Offset)}
}

// kafkaWork runs franz-go. An idempotent producer stores each record once, and a consumer group skips none. Commits
// are fenced, and after the faults, a rolling restart disturbs no client.
func (r *trial) kafkaWork() {
	if !r.careful { // its members share an instance id, which why has to report
		r.kafkaFencing()
	}
	partitions := r.takePartitions(2)
	r.create(&adminv1.Stream{Name: "topic", Partitions: partitions})
	producer := r.connectKafka(kgo.ProducerBatchMaxBytes(int32(max(2*r.largestValue, 1_000_000))))
	member := r.connectKafka(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("topic"))
	acked, seen := ledger{}, ledger{}
	r.goWriter("the Kafka producer", func() {
		for i := 0; r.pause(200 * time.Millisecond); i++ {
			record := &kgo.Record{Topic: "topic", Key: fmt.Append(nil, i%(keys*int(partitions))), Value: r.value(fmt.Sprint(i))}
			producer.Produce(r.ctx, record, func(record *kgo.Record, err error) {
				if r.ok(err, "Kafka produce") {
					acked.addKafka(record)
					r.counts["kafka"]++
				}
			})
		}
		r.ok(producer.Flush(r.ctx), "Kafka flush")
	})
	go func() {
		for ; r.ctx.Err() == nil; time.Sleep(time.Millisecond) {
			got := member.PollFetches(r.ctx)
			got.EachError(func(_ string, _ int32, err error) { r.say("  kafka: %v", err) })
			got.EachRecord(seen.addKafka)
		}
	}()
	r.finally(func() {
		r.checkStored("topic", partitions, acked)
		r.awaitDelivered("topic", acked, seen)
		if r.replicas > 1 { // otherwise a restart is an outage, and franz-go rejoins if no node accepts a connection
			r.rollUnderKafka(3)
		}
	})
}
