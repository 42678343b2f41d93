package accept

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The usual way: a durable consumer, one record at a time, acknowledged.
func TestConsumeNext(t *testing.T) {
	s := stream(t)
	s.fill("a", 3)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "worker", AckPolicy: jetstream.AckExplicitPolicy})
	for want := uint64(1); want <= 3; want++ {
		msg := next(t, c)
		md := meta(t, msg)
		if string(msg.Data()) != fmt.Sprint(want) || msg.Subject() != s.prefix+"a" || md.Sequence.Stream != want || md.Sequence.Consumer != want ||
			md.NumDelivered != 1 || md.NumPending != 3-want || md.Stream != s.name || md.Consumer != "worker" || time.Since(md.Timestamp).Abs() > time.Minute {
			t.Errorf("record %d is %q of %s with %+v", want, msg.Data(), msg.Subject(), md)
		}
		must(t, msg.DoubleAck(s.ctx))
	}
	none(t, c, "all was read")
	info, err := c.Info(s.ctx)
	must(t, err)
	if info.NumPending != 0 || info.NumAckPending != 0 || info.AckFloor.Stream != 3 || info.Delivered.Consumer != 3 {
		t.Errorf("the consumer stands at %+v", info)
	}
}

func TestConsumeFetch(t *testing.T) {
	s := stream(t)
	s.fill("a", 5)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "batches", AckPolicy: jetstream.AckExplicitPolicy})
	fetch := func(what string, want int, batch jetstream.MessageBatch, err error) {
		t.Helper()
		must(t, err)
		n := 0
		for msg := range batch.Messages() {
			must(t, msg.Ack())
			n++
		}
		if err := batch.Error(); err != nil || n != want {
			t.Errorf("%s: %d records and %v, want %d", what, n, err, want)
		}
	}
	batch, err := c.Fetch(3, jetstream.FetchMaxWait(patience))
	fetch("three of five", 3, batch, err)
	if got := s.whatIsThere("batches", 10); len(got) != 2 {
		t.Errorf("%d records are there, want 2", len(got))
	}
	start := time.Now()
	batch, err = c.Fetch(10, jetstream.FetchMaxWait(300*time.Millisecond))
	fetch("nothing within a time", 0, batch, err)
	if d := time.Since(start); d < 250*time.Millisecond {
		t.Errorf("300 ms took %v", d)
	}
	batch, err = c.Fetch(1, jetstream.FetchMaxWait(patience))
	must(t, s.nc.Publish(s.prefix+"a", []byte("late")))
	fetch("one that comes meanwhile", 1, batch, err)
}

// A callback gets what is there and what comes, also after the stream was quiet for longer than a heartbeat.
func TestConsumeCallback(t *testing.T) {
	s := stream(t)
	s.fill("a", 300)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "callback", AckPolicy: jetstream.AckExplicitPolicy})
	got := make(chan string, 1000)
	running, err := c.Consume(func(msg jetstream.Msg) { _ = msg.Ack(); got <- string(msg.Data()) },
		jetstream.PullMaxMessages(50), jetstream.PullExpiry(time.Second), jetstream.PullHeartbeat(500*time.Millisecond),
		jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) {
			if !errors.Is(err, jetstream.ErrNoHeartbeat) { // a busy machine may delay one
				t.Errorf("while consuming: %v", err)
			}
		}))
	must(t, err)
	for i, data := range collect(t, got, 300) {
		if data != fmt.Sprint(i+1) {
			t.Fatalf("record %d is %q", i+1, data)
		}
	}
	quiet := s.nc.Stats().InMsgs
	soon(t, "heartbeats and the end of a request have come", func() bool { return s.nc.Stats().InMsgs >= quiet+3 })
	s.publish("a", "after a pause")
	if data := collect(t, got, 1)[0]; data != "after a pause" {
		t.Errorf("got %q", data)
	}
	running.Drain()
	collect(t, running.Closed(), 0)
	<-running.Closed()
}

// A message that is not acknowledged in time comes again, up to the limit. InProgress gives a program more time.
func TestConsumeRedelivery(t *testing.T) {
	s := stream(t)
	s.fill("a", 1)
	const wait = 600 * time.Millisecond
	c := s.consumer(jetstream.ConsumerConfig{Durable: "forgetful", AckPolicy: jetstream.AckExplicitPolicy, AckWait: wait, MaxDeliver: 2})
	hasty := s.consumer(jetstream.ConsumerConfig{Durable: "hasty", AckPolicy: jetstream.AckExplicitPolicy, AckWait: wait / 2})
	start := time.Now()
	msg := next(t, c)
	next(t, hasty)
	next(t, hasty) // half of the time is over
	extended := time.Now()
	_, err := s.nc.Request(msg.Reply(), []byte("+WPI"), patience)
	must(t, err)
	inTime := time.Since(start) < wait // a busy machine may be too late
	again := next(t, c)
	if d := time.Since(extended); inTime && d < wait-wait/10 {
		t.Errorf("it came again %v after work was in progress", d)
	}
	if md := meta(t, again); md.NumDelivered != 2 || md.Sequence.Stream != 1 || md.Sequence.Consumer != 2 {
		t.Errorf("the second time it is %+v", md)
	}
	if msg, err := c.Next(jetstream.FetchMaxWait(2 * wait)); err == nil {
		t.Errorf("of two deliveries the third is %+v", meta(t, msg))
	}
}

// A record that is refused comes again, at once or after a delay; one that is ended does not. What comes in between is not said.
func TestConsumeNak(t *testing.T) {
	s := stream(t)
	s.fill("a", 3)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "picky", AckPolicy: jetstream.AckExplicitPolicy})
	var delayed time.Time
	deliveries := make(map[uint64]uint64)
	for range 5 {
		msg := next(t, c)
		md := meta(t, msg)
		deliveries[md.Sequence.Stream]++
		if md.NumDelivered != deliveries[md.Sequence.Stream] {
			t.Errorf("delivery %d of record %d says it is number %d", deliveries[md.Sequence.Stream], md.Sequence.Stream, md.NumDelivered)
		}
		switch {
		case md.Sequence.Stream == 2:
			must(t, msg.TermWithReason("no use"))
		case md.Sequence.Stream == 3:
			must(t, msg.DoubleAck(s.ctx))
		case md.NumDelivered == 1:
			must(t, msg.Nak())
		case md.NumDelivered == 2:
			delayed = time.Now()
			must(t, msg.NakWithDelay(400*time.Millisecond))
		default:
			if d := time.Since(delayed); d < 350*time.Millisecond {
				t.Errorf("a delay of 400 ms was %v", d)
			}
			must(t, msg.DoubleAck(s.ctx))
		}
	}
	if deliveries[1] != 3 || deliveries[2] != 1 || deliveries[3] != 1 {
		t.Errorf("records were delivered so often: %v", deliveries)
	}
	none(t, c, "all was ended or acknowledged")
}

// Programs that use one durable consumer share its records. One that goes is replaced without loss.
func TestConsumeShared(t *testing.T) {
	s := stream(t)
	const n = 200
	s.consumer(jetstream.ConsumerConfig{Durable: "shared", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Second})
	type record struct {
		who   int
		seq   uint64
		first bool // a busy machine may be too late with an ack
	}
	got := make(chan record, 10*n)
	worker := func(who int) *nats.Conn {
		nc := connect(t)
		js, err := jetstream.New(nc)
		must(t, err)
		c, err := js.Consumer(s.ctx, s.name, "shared")
		must(t, err)
		_, err = c.Consume(func(msg jetstream.Msg) {
			if md, err := msg.Metadata(); err == nil && msg.DoubleAck(context.Background()) == nil {
				got <- record{who, md.Sequence.Stream, md.NumDelivered == 1}
			}
		}, jetstream.PullMaxMessages(4))
		must(t, err)
		return nc
	}
	leaves := worker(1)
	worker(2)
	s.fill("a", n/2)
	seen, by := make(map[uint64]bool), make(map[int]int)
	await := func(n int) {
		for len(seen) < n {
			r := collect(t, got, 1)[0]
			if r.first && seen[r.seq] {
				t.Errorf("record %d was delivered twice for the first time", r.seq)
			}
			seen[r.seq] = seen[r.seq] || r.first
			by[r.who]++
		}
	}
	await(n / 2)
	if by[1] == 0 || by[2] == 0 {
		t.Errorf("one has all: %v", by)
	}
	leaves.Close()
	s.fill("a", n/2)
	await(n)
}

// A consumer's place outlives its clients.
func TestConsumeResumes(t *testing.T) {
	s := stream(t)
	s.fill("a", 4)
	cfg := jetstream.ConsumerConfig{Durable: "place", AckPolicy: jetstream.AckExplicitPolicy, AckWait: 500 * time.Millisecond}
	open := func() (jetstream.Consumer, *nats.Conn) {
		nc := connect(t)
		js, err := jetstream.New(nc)
		must(t, err)
		c, err := js.CreateOrUpdateConsumer(s.ctx, s.name, cfg)
		must(t, err)
		return c, nc
	}
	c, nc := open()
	must(t, next(t, c).DoubleAck(s.ctx))
	must(t, next(t, c).DoubleAck(s.ctx))
	next(t, c) // not acknowledged
	nc.Close()
	c, _ = open()
	var got []uint64
	for range 2 {
		msg := next(t, c)
		got = append(got, meta(t, msg).Sequence.Stream)
		must(t, msg.DoubleAck(s.ctx))
	}
	if slices.Sort(got); !slices.Equal(got, []uint64{3, 4}) {
		t.Errorf("after two acks another client gets %v, want 3 and 4", got)
	}
}

// Reading without a place on the server, in order, across a lost connection.
func TestConsumeOrdered(t *testing.T) {
	s := stream(t)
	for range 100 {
		s.publish("a", "x")
		s.publish("b", "y")
	}
	back, cable := make(chan bool, 1), new(plug)
	js, err := jetstream.New(connect(t, reconnecting(cable, back)))
	must(t, err)
	c, err := js.OrderedConsumer(s.ctx, s.name, jetstream.OrderedConsumerConfig{FilterSubjects: []string{s.prefix + "a"}})
	must(t, err)
	records, err := c.Messages(jetstream.PullMaxMessages(10))
	must(t, err)
	defer records.Stop()
	for i := range uint64(100) {
		if i == 50 {
			cable.pull()
			collect(t, back, 1)
		}
		msg, err := records.Next(jetstream.NextMaxWait(2 * patience))
		must(t, err)
		if md := meta(t, msg); md.Sequence.Stream != 2*i+1 {
			t.Fatalf("record %d is %+v", i, md)
		}
	}
}

// The older interface has the server push: to one, or to a group.
func TestConsumePush(t *testing.T) {
	s := stream(t)
	s.fill("a", 20)
	js, err := s.nc.JetStream(nats.Context(s.ctx))
	must(t, err)
	one, err := js.SubscribeSync(s.prefix+"a", nats.OrderedConsumer(), nats.IdleHeartbeat(patience))
	must(t, err)
	for i := range 20 {
		msg, err := one.NextMsg(patience)
		must(t, err)
		if string(msg.Data) != fmt.Sprint(i+1) {
			t.Fatalf("record %d is %q", i+1, msg.Data)
		}
	}
	got := make(chan string, 100)
	for range 2 {
		_, err := js.QueueSubscribe(s.prefix+"a", "group", func(m *nats.Msg) { _ = m.Ack(); got <- string(m.Data) },
			nats.Durable("group"), nats.ManualAck(), nats.DeliverAll())
		must(t, err)
	}
	seen := collect(t, got, 20)
	slices.Sort(seen)
	if len(slices.Compact(seen)) != 20 {
		t.Errorf("a group got some twice: %v", seen)
	}
	s.publish("a", "21")
	if msg, err := one.NextMsg(patience); err != nil || string(msg.Data) != "21" {
		t.Errorf("a new record: %v, %v", msg, err)
	}
}

func TestConsumeAdmin(t *testing.T) {
	s := stream(t)
	cfg := jetstream.ConsumerConfig{Durable: "watched", AckPolicy: jetstream.AckExplicitPolicy, AckWait: 7 * time.Second, Description: "of a test"}
	c := s.consumer(cfg)
	if got := c.CachedInfo().Config; got.Durable != "watched" || got.AckWait != 7*time.Second || got.Description != "of a test" || got.MaxAckPending <= 0 {
		t.Errorf("the consumer is %+v", got)
	}
	var names []string
	for name := range s.ConsumerNames(s.ctx).Name() {
		names = append(names, name)
	}
	for info := range s.ListConsumers(s.ctx).Info() {
		names = append(names, info.Name)
	}
	if !slices.Equal(names, []string{"watched", "watched"}) {
		t.Errorf("the lists have %v", names)
	}
	if _, err := s.Consumer(s.ctx, "none"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("a consumer that is not there: %v", err)
	}
	told := make(chan error, 10)
	running, err := c.Consume(func(jetstream.Msg) {}, jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) { told <- err }))
	must(t, err)
	soon(t, "the request has come", func() bool {
		info, err := c.Info(s.ctx)
		return err == nil && info.NumWaiting == 1
	})
	must(t, s.DeleteConsumer(s.ctx, "watched"))
	if err := collect(t, told, 1)[0]; !errors.Is(err, jetstream.ErrConsumerDeleted) {
		t.Errorf("who consumes is told %v", err)
	}
	<-running.Closed()
}
