package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"
)

var saramaGo = client{name: "sarama", codecs: allCodecs, idempotent: true, produce: saramaProduce, consume: saramaConsume}

func saramaConfig(a access) (cfg *sarama.Config, err error) {
	cfg = sarama.NewConfig()
	cfg.Net.SASL.Enable, cfg.Net.SASL.User, cfg.Net.SASL.Password = a.token != "", "token", a.token
	cfg.Net.TLS.Enable = a.ca != ""
	cfg.Net.TLS.Config, err = a.tls()
	return cfg, err
}

func saramaProduce(_ context.Context, a access, topic, codec string, records []record) error {
	cfg, err := saramaConfig(a)
	if err = errors.Join(err, cfg.Producer.Compression.UnmarshalText([]byte(codec))); err != nil {
		return err
	}
	cfg.Producer.Idempotent, cfg.Producer.RequiredAcks, cfg.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	cfg.Producer.Return.Successes = true
	p, err := sarama.NewSyncProducer(a.seeds, cfg)
	if err != nil {
		return err
	}
	var all []*sarama.ProducerMessage
	for _, r := range records {
		all = append(all, &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(r.key), Value: sarama.StringEncoder(r.value),
			Headers: []sarama.RecordHeader{{Key: []byte(headerName), Value: []byte(headerValue)}}})
	}
	err = p.SendMessages(all)
	if each, ok := errors.AsType[sarama.ProducerErrors](err); ok {
		err = each[0] // the list says only how long it is
	}
	return errors.Join(err, p.Close())
}

func saramaConsume(ctx context.Context, a access, topics []string, group string, got func(record)) error {
	cfg, err := saramaConfig(a)
	if err != nil {
		return err
	}
	cfg.Consumer.Offsets.Initial, cfg.Consumer.Offsets.AutoCommit.Interval = sarama.OffsetOldest, often
	cfg.Consumer.Group.Heartbeat.Interval, cfg.Consumer.Group.Rebalance.Retry.Backoff, cfg.Consumer.Retry.Backoff = often, often, often
	g, err := sarama.NewConsumerGroup(a.seeds, group, cfg)
	if err != nil {
		return err
	}
	defer g.Close()
	for { // sarama leaves it to the program to begin the next session
		if err := g.Consume(ctx, topics, saramaHandler(got)); err != nil && ctx.Err() == nil {
			sarama.Logger.Print(err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(often):
		}
	}
}

type saramaHandler func(record)

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (got saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		r := record{topic: m.Topic, partition: m.Partition, offset: m.Offset, key: string(m.Key), value: string(m.Value)}
		for _, h := range m.Headers {
			r.header += string(h.Key) + "=" + string(h.Value)
		}
		got(r)
		session.MarkMessage(m, "")
	}
	return nil
}
