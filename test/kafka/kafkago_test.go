package kafka

import (
	"context"
	"errors"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
)

var kafkaGo = client{name: "kafka-go", codecs: allCodecs, produce: kafkaGoProduce, consume: kafkaGoConsume}

func kafkaGoSASL(a access) sasl.Mechanism {
	if a.token == "" {
		return nil
	}
	return plain.Mechanism{Username: "token", Password: a.token}
}

func kafkaGoProduce(ctx context.Context, a access, topic, codec string, records []record) error {
	cfg, err := a.tls()
	transport := &kafkago.Transport{TLS: cfg, SASL: kafkaGoSASL(a)}
	defer transport.CloseIdleConnections()
	w := &kafkago.Writer{Addr: kafkago.TCP(a.seeds...), Transport: transport, Topic: topic, Balancer: new(kafkago.Hash), RequiredAcks: kafkago.RequireAll,
		BatchTimeout: often}
	if err = errors.Join(err, w.Compression.UnmarshalText([]byte(codec))); err != nil {
		return err
	}
	var all []kafkago.Message
	for _, r := range records {
		all = append(all, kafkago.Message{Key: []byte(r.key), Value: []byte(r.value), Headers: []kafkago.Header{{Key: headerName, Value: []byte(headerValue)}}})
	}
	return errors.Join(w.WriteMessages(ctx, all...), w.Close())
}

func kafkaGoConsume(ctx context.Context, a access, topics []string, group string, got func(record)) error {
	cfg, err := a.tls()
	if err != nil {
		return err
	}
	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: a.seeds, Dialer: &kafkago.Dialer{TLS: cfg, SASLMechanism: kafkaGoSASL(a)}, GroupTopics: topics,
		GroupID: group, MaxWait: 5 * often, HeartbeatInterval: often, CommitInterval: often, JoinGroupBackoff: often})
	defer reader.Close()
	for {
		m, err := reader.FetchMessage(ctx)
		if err == nil {
			r := record{topic: m.Topic, partition: int32(m.Partition), offset: m.Offset, key: string(m.Key), value: string(m.Value)}
			for _, h := range m.Headers {
				r.header += h.Key + "=" + string(h.Value)
			}
			got(r)
			err = reader.CommitMessages(ctx, m)
		}
		if ctx.Err() != nil {
			return nil
		}
		if refusal, ok := errors.AsType[kafkago.Error](err); ok && !refusal.Temporary() { // after other errors, the reader goes on
			return err
		}
	}
}
