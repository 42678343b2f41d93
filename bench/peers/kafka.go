package main

import (
	"context"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// tidewireKafka is Tidewire measured over its Kafka protocol, with the Kafka client franz-go. The producer is
// idempotent. The client keeps its default settings, except for compression, its buffer limit and a pool of records.
type tidewireKafka struct{ tidewire }

func (tidewireKafka) Name() string { return "tidewire-kafka" }

func (k tidewireKafka) Command(nodes []node, i int) (*exec.Cmd, error) {
	cmd, err := k.tidewire.Command(nodes, i)
	if err == nil {
		cmd.Args = append(cmd.Args, "--kafka-enabled")
	}
	return cmd, err
}

func (tidewireKafka) Publisher(_ context.Context, address string, spec Spec) (bench.Publisher, error) {
	compression := kgo.NoCompression()
	if spec.Compress {
		compression = kgo.SnappyCompression()
	}
	c, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(address, ",")...), kgo.ProducerBatchCompression(compression),
		kgo.MaxBufferedRecords(2*spec.InFlight))
	return kafkaPublisher{c}, err
}

// kafkaPublisher adapts franz-go to bench.Publisher.
type kafkaPublisher struct{ *kgo.Client }

func (p kafkaPublisher) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	record := &kgo.Record{Topic: m.Subject, Value: m.Value}
	p.Produce(ctx, record, func(r *kgo.Record, err error) {
		done(client.Ack{Offset: uint64(r.Offset)}, err)
	})
	return nil
}

func (p kafkaPublisher) Publish(ctx context.Context, m client.Message) (client.Ack, error) {
	r, err := p.ProduceSync(ctx, &kgo.Record{Topic: m.Subject, Value: m.Value}).First()
	return client.Ack{Offset: uint64(r.Offset)}, err
}

func (p kafkaPublisher) Close() error {
	p.Client.Close()
	return nil
}

func (tidewireKafka) Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error) {
	r := &bench.Result{Workload: "sub", Subject: subject, Partitions: 1, Connections: 1}
	began := time.Now()
	c, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(address, ",")...), kgo.ConsumeTopics(subject),
		kgo.WithPools(new(recordPool)))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for r.Records < spec.Records {
		fetched := c.PollFetches(ctx)
		if err := fetched.Err(); err != nil {
			return nil, err
		}
		fetched.EachRecord(func(record *kgo.Record) {
			r.Records++
			r.Bytes += uint64(len(record.Value))
			record.Recycle()
		})
	}
	r.Took = time.Since(began)
	return r, nil
}

// recordPool lets franz-go use the memory of records again, as Tidewire's client does with LentRecords.
type recordPool struct{ sync.Pool }

func (p *recordPool) GetRecords(n int) []kgo.Record {
	if records, ok := p.Get().(*[]kgo.Record); ok && cap(*records) >= n {
		return (*records)[:n]
	}
	return make([]kgo.Record, n)
}

func (p *recordPool) PutRecords(records []kgo.Record) { p.Put(&records) }

// kafkaClientCases compare franz-go with Tidewire's own client. vary places a load on one node or on three.
func kafkaClientCases(prefix string, vary func(Spec) Spec) []Case {
	entries := []Entry{{System: "tidewire-kafka"}, {System: "tidewire"}}
	halfOfNative := []Goal{{VsSystem: "tidewire", Limit: 0.5}}
	return []Case{
		{
			Name:      prefix + "franz-go, batching",
			Spec:      vary(Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 128}),
			Metric:    throughput,
			Entries:   entries,
			Goals:     halfOfNative,
			OwnWarmup: true,
		},
		{
			Name:    prefix + "franz-go, replay",
			Spec:    vary(Spec{Kind: replay, Size: 128}),
			Fill:    2_000_000,
			Metric:  throughput,
			Entries: entries,
			Goals:   halfOfNative,
		},
	}
}
