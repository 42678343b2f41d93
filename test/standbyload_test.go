//go:build linux && long

package test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// application publishes to one stream, and processes its records. Both end at their first error.
type application struct {
	publish func(ctx context.Context, id string) error
	consume func(ctx context.Context, process func(id string)) error
}

// applications are a queue and a consumer group of the Go client, a Kafka group and a NATS consumer.
type applications struct {
	*drill
	current              map[string]application // by stream
	stopAll, stopWriting context.CancelFunc
	producers, consumers sync.WaitGroup
	closers              []func()

	mu        sync.Mutex
	sent      int
	acked     map[string]bool
	refused   []string
	processed map[string]int // since forgiveRepeats
	ever      map[string]bool
	counts    map[string]int   // acks and processed records, by "producer STREAM" and "consumer STREAM"
	errs      map[string]error // by the same names
}

func newApplications(d *drill) *applications {
	a := &applications{drill: d, acked: make(map[string]bool), processed: make(map[string]int), ever: make(map[string]bool), counts: make(map[string]int)}
	d.t.Cleanup(a.stop)
	return a
}

func (a *applications) locked(do func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	do()
}

func (a *applications) must(err error) {
	if a.t.Helper(); err != nil {
		a.t.Fatal(err)
	}
}

// start returns when all applications work at a cluster.
func (a *applications) start(s *site) {
	a.stop()
	ctx, stop := context.WithCancel(context.Background())
	a.stopAll, a.errs = stop, make(map[string]error)
	a.current = a.connect(s)
	for stream, app := range a.current {
		a.consumers.Go(func() {
			err := app.consume(ctx, func(id string) {
				a.locked(func() { a.processed[id]++; a.ever[id] = true; a.counts["consumer "+stream]++ })
			})
			a.locked(func() { a.errs["consumer "+stream] = err })
		})
	}
	a.startProducers(a.current)
}

func (a *applications) startProducers(apps map[string]application) {
	ctx, stop := context.WithCancel(context.Background())
	a.stopWriting = stop
	for stream, app := range apps {
		a.producers.Go(func() {
			tick := time.NewTicker(5 * time.Millisecond)
			defer tick.Stop()
			for err := error(nil); err == nil && ctx.Err() == nil; <-tick.C {
				var id string
				a.locked(func() { a.sent++; id = fmt.Sprint(stream, "-", a.sent) })
				err = app.publish(ctx, id)
				a.locked(func() {
					if a.errs["producer "+stream] = err; err == nil {
						a.acked[id] = true
						a.counts["producer "+stream]++
					} else if saysReadOnly(err) {
						a.refused = append(a.refused, id)
					}
				})
			}
		})
	}
	a.progress()
}

// restartProducers follows a move that was called off. The consumers have only waited.
func (a *applications) restartProducers(s *site) {
	a.stopWriting()
	a.producers.Wait()
	a.startProducers(a.connect(s))
}

func (a *applications) stop() {
	if a.stopAll != nil {
		a.stopAll()
		a.stopWriting()
	}
	var closing sync.WaitGroup
	for _, f := range a.closers {
		closing.Go(f)
	}
	closing.Wait()
	a.producers.Wait()
	a.consumers.Wait()
	a.closers = nil
}

// progress waits until each application has published and processed more.
func (a *applications) progress() {
	a.t.Helper()
	var before map[string]int
	a.locked(func() { before = maps.Clone(a.counts) })
	a.each("progress", func(name string) bool { return a.counts[name] >= before[name]+50 })
}

// each waits until something holds for every producer and consumer.
func (a *applications) each(what string, holds func(name string) bool) {
	a.t.Helper()
	defer a.locked(func() {
		if a.t.Failed() {
			a.t.Log(a.counts, a.errs)
		}
	})
	for stream := range a.current {
		for _, name := range []string{"producer " + stream, "consumer " + stream} {
			a.await(what+" of the "+name, func() (ok bool) {
				a.locked(func() { ok = holds(name) })
				return ok
			})
		}
	}
}

func saysReadOnly(err error) bool {
	return errors.Is(err, kerr.PolicyViolation) || err != nil && strings.Contains(err.Error(), "is read-only")
}

// awaitRefusals follows a planned move. A Kafka group learns of it with its next commit, and has nothing to commit.
func (a *applications) awaitRefusals() {
	a.t.Helper()
	a.each("the refusal", func(name string) bool { return saysReadOnly(a.errs[name]) || name == "consumer clicks" })
}

// forgiveRepeats follows a disaster.
func (a *applications) forgiveRepeats() { a.locked(func() { clear(a.processed) }) }

func (a *applications) ackedSoFar() (ids []string) {
	a.locked(func() { ids = slices.Collect(maps.Keys(a.acked)) })
	return ids
}

// finish stops the applications when they have processed every acked record.
func (a *applications) finish() {
	a.t.Helper()
	a.stopWriting()
	a.producers.Wait()
	for _, id := range a.ackedSoFar() {
		a.await("record "+id+" is processed", func() (ok bool) {
			a.locked(func() { ok = a.ever[id] })
			return ok
		})
	}
	a.stop()
}

func (a *applications) check(stored map[string]int) {
	for id := range a.acked {
		if stored[id] != 1 || a.processed[id] > 1 {
			a.t.Errorf("record %s is stored %d times, and was processed %d times since the failover", id, stored[id], a.processed[id])
		}
	}
	for _, id := range a.refused {
		if stored[id] > 0 {
			a.t.Errorf("record %s was refused, and is stored", id)
		}
	}
	if stored["reminder"] != 1 || a.ever["reminder"] {
		a.t.Errorf("the delayed job is stored %d times; it has run: %t", stored["reminder"], a.ever["reminder"])
	}
}

func (a *applications) connect(s *site) map[string]application {
	dir, err := creds.Open(s.certs, creds.Client)
	a.must(err)
	secure := dir.ClientConfig("127.0.0.1", creds.ProtocolClient)
	secure.NextProtos = nil
	c, err := client.Connect(a.t.Context(), s.Addresses(), client.WithCertificates(s.certs), client.WithCloseTimeout(time.Second))
	a.must(err)
	conn, err := nats.Connect(strings.Join(s.nats, ","), nats.Secure(secure))
	a.must(err)
	a.closers = append(a.closers, func() { _ = c.Close() }, conn.Close)
	kafka := []kgo.Opt{kgo.SeedBrokers(strings.Split(s.Addresses(), ",")...), kgo.DialTLSConfig(secure)}
	return map[string]application{"jobs": goQueue(c), "orders": goGroup(c), "clicks": a.kafkaGroup(kafka), "EVENTS": a.natsConsumer(conn)}
}

func publishTo(c *client.Client, subject string) func(context.Context, string) error {
	return func(ctx context.Context, id string) error {
		_, err := c.Publish(ctx, client.Message{Subject: subject, Key: []byte(id), Value: []byte(id)})
		return err
	}
}

func goQueue(c *client.Client) application {
	return application{publishTo(c, "jobs.mail"), func(ctx context.Context, process func(string)) error {
		q, err := c.Queue(ctx, "workers", "jobs.>", client.FromFirst())
		if err != nil {
			return err
		}
		return q.Each(ctx, func(d client.Delivery) error { process(string(d.Value)); return nil })
	}}
}

func goGroup(c *client.Client) application {
	return application{publishTo(c, "orders.new"), func(ctx context.Context, process func(string)) error {
		group, err := c.Consumer(ctx, "billing", "orders.>", client.FromFirst())
		if err != nil {
			return err
		}
		return group.Each(ctx, func(r client.Record) error { process(string(r.Value)); return nil })
	}}
}

func (a *applications) kafkaGroup(options []kgo.Opt) application {
	producer, err := kgo.NewClient(append(options, kgo.ProducerLinger(0))...)
	a.must(err)
	a.closers = append(a.closers, producer.Close)
	return application{func(ctx context.Context, id string) error {
		return producer.ProduceSync(ctx, &kgo.Record{Topic: "clicks", Key: []byte(id), Value: []byte(id)}).FirstErr()
	}, func(ctx context.Context, process func(string)) error {
		member, err := kgo.NewClient(slices.Concat(options, []kgo.Opt{kgo.WithContext(ctx), kgo.ConsumerGroup("analytics"), kgo.ConsumeTopics("clicks"),
			kgo.DisableAutoCommit(), kgo.SessionTimeout(6 * time.Second)})...)
		if err != nil {
			return err
		}
		defer member.Close()
		for err == nil && ctx.Err() == nil {
			member.PollFetches(ctx).EachRecord(func(r *kgo.Record) { process(string(r.Value)) })
			err = member.CommitUncommittedOffsets(ctx)
		}
		return err
	}}
}

func (a *applications) natsConsumer(conn *nats.Conn) application {
	js, err := jetstream.New(conn)
	a.must(err)
	if a.sent == 0 { // afterwards both must come from the mirror
		_, err = js.CreateStream(a.t.Context(), jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"events.>"}, Replicas: 3})
		a.must(err)
		_, err = js.CreateConsumer(a.t.Context(), "EVENTS", jetstream.ConsumerConfig{Durable: "audit", AckWait: 5 * time.Second})
		a.must(err)
	}
	return application{func(ctx context.Context, id string) error {
		_, err := js.Publish(ctx, "events.new", []byte(id))
		return err
	}, func(ctx context.Context, process func(string)) error {
		audit, err := js.Consumer(ctx, "EVENTS", "audit")
		for err == nil && ctx.Err() == nil {
			var batch jetstream.MessageBatch
			if batch, err = audit.Fetch(20, jetstream.FetchMaxWait(200*time.Millisecond)); err != nil {
				break
			}
			for m := range batch.Messages() {
				process(string(m.Data()))
				_ = m.Ack() // a lost ack is a repeat
			}
			if err = batch.Error(); errors.Is(err, jetstream.ErrConsumerLeadershipChanged) {
				err = nil
			}
		}
		return err
	}}
}
