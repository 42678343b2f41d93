package accept

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// drain reads what one request gives.
func drain(t *testing.T, batch jetstream.MessageBatch, err error) (all []jetstream.Msg) {
	t.Helper()
	must(t, err)
	for msg := range batch.Messages() {
		all = append(all, msg)
	}
	return all
}

// Clients get no more new records than they may have without an ack.
func TestConsumeMaxAckPending(t *testing.T) {
	s := stream(t)
	s.fill("a", 5)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "few", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 2})
	batch, err := c.Fetch(2, jetstream.FetchMaxWait(patience))
	got := drain(t, batch, err)
	if len(got) != 2 {
		t.Fatalf("%d records came, want 2", len(got))
	}
	if msg, err := c.Next(jetstream.FetchMaxWait(100 * time.Millisecond)); err == nil {
		t.Fatalf("before an ack comes %+v", meta(t, msg))
	}
	must(t, got[0].DoubleAck(s.ctx))
	if md := meta(t, next(t, c)); md.Sequence.Stream != 3 {
		t.Errorf("after an ack comes %+v", md)
	}
	info, err := c.Info(s.ctx)
	must(t, err)
	if info.NumAckPending != 2 || info.NumPending != 2 || info.AckFloor.Stream != 1 || info.Delivered.Stream != 3 {
		t.Errorf("the consumer stands at %+v", info)
	}
}

// One ack is for all records before it, too.
func TestConsumeAckAll(t *testing.T) {
	s := stream(t)
	s.fill("a", 4)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "all", AckPolicy: jetstream.AckAllPolicy})
	batch, err := c.Fetch(4)
	got := drain(t, batch, err)
	must(t, got[2].DoubleAck(s.ctx))
	info, err := c.Info(s.ctx)
	must(t, err)
	if info.NumAckPending != 1 || info.AckFloor.Stream != 3 {
		t.Errorf("the consumer stands at %+v", info)
	}
}

func TestConsumeBackoff(t *testing.T) {
	s := stream(t)
	s.fill("a", 1)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "slow", AckPolicy: jetstream.AckExplicitPolicy, MaxDeliver: 3,
		BackOff: []time.Duration{200 * time.Millisecond, 500 * time.Millisecond}})
	before := time.Now()
	for i, least := range []time.Duration{0, 150 * time.Millisecond, 650 * time.Millisecond} {
		md := meta(t, next(t, c))
		if d := time.Since(before); i > 0 && d < least || md.NumDelivered != uint64(i+1) {
			t.Errorf("delivery %d came after %v: %+v", i+1, d, md)
		}
	}
}

func TestConsumeBytesAndHeaders(t *testing.T) {
	s := stream(t)
	for range 4 {
		s.publish("a", string(make([]byte, 1000)))
	}
	c := s.consumer(jetstream.ConsumerConfig{Durable: "bytes", AckPolicy: jetstream.AckExplicitPolicy})
	batch, err := c.FetchBytes(2500, jetstream.FetchMaxWait(patience))
	if got := drain(t, batch, err); len(got) != 2 {
		t.Errorf("of 1,000 bytes each, %d records are in 2,500 bytes", len(got))
	}
	h := s.consumer(jetstream.ConsumerConfig{Durable: "headers", AckPolicy: jetstream.AckExplicitPolicy, HeadersOnly: true})
	if msg := next(t, h); len(msg.Data()) != 0 || msg.Headers().Get("Nats-Msg-Size") != "1000" {
		t.Errorf("got %v and %d bytes", msg.Headers(), len(msg.Data()))
	}
}

// A consumer that nobody uses ends; a changed one has its new settings.
func TestConsumeUpdateAndEnd(t *testing.T) {
	s := stream(t)
	s.fill("a", 2)
	s.publish("b", "x")
	cfg := jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy}
	s.consumer(cfg)
	cfg.MaxDeliver = 7
	if _, err := s.CreateConsumer(s.ctx, cfg); !errors.Is(err, jetstream.ErrConsumerExists) {
		t.Errorf("another consumer of that name: %v", err)
	}
	cfg.FilterSubject = s.prefix + "b"
	c, err := s.UpdateConsumer(s.ctx, cfg)
	must(t, err)
	if info := c.CachedInfo(); info.Config.MaxDeliver != 7 || info.NumPending != 1 {
		t.Errorf("after an update it is %+v", info)
	}
	if msg := next(t, c); string(msg.Data()) != "x" {
		t.Errorf("got %q", msg.Data())
	}
	if _, err := s.UpdateConsumer(s.ctx, jetstream.ConsumerConfig{Durable: "none"}); !errors.Is(err, jetstream.ErrConsumerDoesNotExist) {
		t.Errorf("an update of a consumer that is not there: %v", err)
	}
	short := s.consumer(jetstream.ConsumerConfig{AckPolicy: jetstream.AckExplicitPolicy, InactiveThreshold: time.Second})
	name := short.CachedInfo().Name
	soon(t, "a consumer that nobody uses has ended", func() bool {
		_, err := s.Consumer(s.ctx, name)
		return errors.Is(err, jetstream.ErrConsumerNotFound)
	})
}

// Requests that are too much are refused with a status.
func TestConsumeStatuses(t *testing.T) {
	s := stream(t)
	s.consumer(jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy, MaxRequestBatch: 5, MaxWaiting: 1})
	sub, err := s.nc.SubscribeSync(nats.NewInbox())
	must(t, err)
	ask := func(consumer, body string) *nats.Msg {
		t.Helper()
		must(t, s.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+s.name+"."+consumer, sub.Subject, []byte(body)))
		msg, err := sub.NextMsg(patience)
		if err != nil {
			t.Fatalf("%s of %s: %v", body, consumer, err)
		}
		return msg
	}
	for _, c := range []struct{ consumer, body, status, text string }{
		{"c", `{"batch":1,"no_wait":true}`, "404", "No Messages"},
		{"c", `{"batch":6}`, "409", "Exceeded MaxRequestBatch of 5"},
		{"c", `{"batch":1,"expires":100000000}`, "408", "Request Timeout"},
		{"c", `{"batch":1,"expires":60000000000,"idle_heartbeat":200000000}`, "100", "Idle Heartbeat"},
	} {
		msg := ask(c.consumer, c.body)
		if msg.Header.Get("Status") != c.status || msg.Header.Get("Description") != c.text {
			t.Errorf("%s: %v, want %s %s", c.body, msg.Header, c.status, c.text)
		}
	}
	if err := s.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+s.name+".none", sub.Subject, nil); err != nil {
		t.Fatal(err)
	}
	for {
		msg, err := sub.NextMsg(patience)
		if errors.Is(err, nats.ErrNoResponders) {
			break
		}
		if err != nil {
			t.Fatalf("a consumer that is not there: %v", err)
		}
		if msg.Header.Get("Status") == "503" {
			break
		}
	}
}

func TestPublishUpdateLimits(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 2 })
	for i := range 5 {
		s.publish("a", fmt.Sprint(i))
		s.publish("b", fmt.Sprint(i))
	}
	if st := s.state(); st.Msgs != 4 || st.FirstSeq != 7 || st.LastSeq != 10 || st.NumSubjects != 2 {
		t.Errorf("the stream holds %+v", st)
	}
	age := stream(t, func(c *jetstream.StreamConfig) { c.MaxAge = 500 * time.Millisecond })
	age.fill("a", 3)
	soon(t, "old records are gone", func() bool { return age.state().Msgs == 0 })
	if st := age.state(); st.FirstSeq != 4 || st.LastSeq != 3 {
		t.Errorf("an empty stream holds %+v", st)
	}
	if seq := age.publish("a", "x"); seq != 4 {
		t.Errorf("the next record has sequence %d", seq)
	}
}

// A stream that keeps what it has refuses the message that would take it beyond max_bytes, and takes it after a purge.
func TestPublishFullOfBytes(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.MaxBytes, c.Discard = 100_000, jetstream.DiscardNew })
	large := make([]byte, 60_000)
	s.publish("a", string(large))
	_, err := s.js.Publish(s.ctx, s.prefix+"a", large)
	refused(t, "a message beyond max_bytes", err, 10077)
	must(t, s.Purge(s.ctx))
	s.publish("a", string(large))
}

func TestConsumeDeliverSubjectOfStream(t *testing.T) {
	s := stream(t)
	_, err := s.CreatePushConsumer(s.ctx, jetstream.ConsumerConfig{Durable: "c", DeliverSubject: s.prefix + "again"})
	refused(t, "a consumer that delivers into its stream", err, 10081)
}
