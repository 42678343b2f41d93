//go:build long

package main

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// The source remembers 16,384 ranges of removed messages. The standby keeps the others, but the consumer has their acks.
func TestMoveRepeatsNoAckedJobAfterManyGaps(t *testing.T) {
	const gaps, batch = 1<<14 + 116, 500
	s := newNATSStandby(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy})
	ctx := t.Context()
	config := jetstream.ConsumerConfig{Durable: "b", FilterSubject: "jobs.b", MaxAckPending: -1, AckWait: time.Hour}
	consumer := sure(s.stream.CreateConsumer(ctx, config))
	for range 2 * gaps / batch {
		for range batch {
			sure(s.js.PublishAsync("jobs.b", nil))
		}
		<-s.js.PublishAsyncComplete()
	}
	s.mirror()
	for range 2 * gaps / batch {
		for m := range sure(consumer.Fetch(batch)).Messages() {
			if seq := sure(m.Metadata()).Sequence.Stream; seq%batch == 0 {
				s.check(m.DoubleAck(ctx))
			} else if seq%2 == 0 {
				s.check(m.Ack())
			}
		}
	}
	s.to.says(s.move(), "no record and no ack is missing")

	stream := sure(s.to.jetStream("").Stream(ctx, "JOBS"))
	if count := stream.CachedInfo().State.Msgs; count <= gaps {
		t.Fatalf("the target holds %d messages, so the source has forgotten no range", count)
	}
	config.AckWait = time.Second
	consumer = sure(stream.UpdateConsumer(ctx, config))
	for got := make(map[uint64]bool); len(got) < gaps; {
		empty := true
		for m := range sure(consumer.Fetch(min(batch, gaps-len(got)))).Messages() { // each fetch leaves a timer behind, so not one at a time
			seq := sure(m.Metadata()).Sequence.Stream
			if got[seq], empty = true, false; seq%2 == 0 {
				t.Fatalf("the consumer gets the acked message %d again", seq)
			}
			s.check(m.Ack())
		}
		if empty {
			t.Fatalf("the consumer gets %d of %d unacked messages", len(got), gaps)
		}
	}
}
