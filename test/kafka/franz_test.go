package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

var franzGo = client{name: "franz-go", codecs: allCodecs, idempotent: true, produce: franzProduce, consume: franzConsume}

func newFranz(a access, more ...kgo.Opt) (*kgo.Client, error) {
	cfg, err := a.tls()
	if err != nil {
		return nil, err
	}
	options := []kgo.Opt{kgo.SeedBrokers(a.seeds...), kgo.MetadataMinAge(often), kgo.RetryBackoffFn(func(int) time.Duration { return often }),
		kgo.FetchMaxWait(5 * often), kgo.HeartbeatInterval(often)}
	if cfg != nil {
		options = append(options, kgo.DialTLSConfig(cfg))
	}
	if a.token != "" {
		options = append(options, kgo.SASL(plain.Auth{User: "token", Pass: a.token}.AsMechanism()))
	}
	return kgo.NewClient(append(options, more...)...)
}

func franzProduce(ctx context.Context, a access, topic, codec string, records []record) error {
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	c, err := newFranz(a, kgo.ProducerBatchCompression(codecs[codec]))
	if err != nil {
		return err
	}
	defer c.Close()
	var all []*kgo.Record
	for _, r := range records {
		all = append(all, &kgo.Record{Topic: topic, Key: []byte(r.key), Value: []byte(r.value),
			Headers: []kgo.RecordHeader{{Key: headerName, Value: []byte(headerValue)}}})
	}
	return c.ProduceSync(ctx, all...).FirstErr()
}

func franzConsume(ctx context.Context, a access, topics []string, group string, got func(record)) error {
	c, err := newFranz(a, franzMember(topics, group)...)
	if err != nil {
		return err
	}
	defer c.Close()
	return franzPoll(ctx, c, func(r *kgo.Record) { got(ofFranz(r)) })
}

// franzMember returns the options of a member. If a broker says that an offset is out of range, the member fails instead of jumping.
func franzMember(topics []string, group string) []kgo.Opt {
	return []kgo.Opt{kgo.ConsumeTopics(topics...), kgo.ConsumerGroup(group), kgo.AutoCommitInterval(often),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NoResetOffset())}
}

// franzPoll reads until ctx ends. The end of a session is no error: the client joins again.
func franzPoll(ctx context.Context, c *kgo.Client, got func(*kgo.Record)) error {
	for ctx.Err() == nil {
		fetches := c.PollFetches(ctx)
		fetches.EachRecord(got)
		for _, f := range fetches.Errors() {
			if _, again := errors.AsType[*kgo.ErrGroupSession](f.Err); !again && ctx.Err() == nil {
				return f.Err
			}
		}
	}
	return nil
}

func ofFranz(r *kgo.Record) record {
	out := record{topic: r.Topic, partition: r.Partition, offset: r.Offset, key: string(r.Key), value: string(r.Value)}
	for _, h := range r.Headers {
		out.header += h.Key + "=" + string(h.Value)
	}
	return out
}
