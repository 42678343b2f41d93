//go:build sim

package sim

import (
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const longTrip = 50 * time.Millisecond

var (
	longLink  = Link{Delay: longTrip / 2, Jitter: 100 * time.Microsecond, BytesPerSecond: 1_250_000_000}
	shortLink = Link{Delay: 50 * time.Microsecond, Jitter: 50 * time.Microsecond, BytesPerSecond: longLink.BytesPerSecond}
)

// newSpreadCluster returns a cluster with the stream a, and with these links between the nodes and to the clients.
func newSpreadCluster(t *testing.T, nodes int, between, toClients Link) *world {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) {
		c.MemoryLimit, c.SegmentBytes, c.PoolBytes, c.MinFree = 2<<30, 8<<20, 0, 1<<30
	}
	w.link = between
	w.boot(nodes)
	w.create(&adminv1.Stream{Name: "a", Partitions: 1})
	w.net.SetLink(toClients)
	for i, a := range w.machines {
		for _, b := range w.machines[:i] {
			w.net.SetRoute(a.ip, b.ip, between)
		}
	}
	return w
}

func (w *world) nativePublisher() publisher {
	c := w.connect()
	return func(ctx context.Context, id string) (uint64, error) {
		ack, err := c.Publish(ctx, client.Message{Subject: "a", Value: []byte(id)})
		return ack.Offset, err
	}
}

func (w *world) logServiceAt(m *machine) logv1.LogServiceClient {
	return logv1.NewLogServiceClient(must(grpc.NewClient("passthrough:///"+m.address(), grpcOptions(w.newHost())...)))
}

// acksWithin publishes 300 records a second, and checks p50 and p99 in round trips.
func (w *world) acksWithin(name string, p50, p99 float64, clients int, connect func() publisher) {
	w.t.Helper()
	var all []publisher
	for i := range clients {
		all = append(all, connect())
		for range 3 {
			must(all[i](w.ctx, fmt.Sprint(rand.Uint64())))
		}
	}
	took := make([]float64, 600)
	var calls sync.WaitGroup
	for i := range took {
		time.Sleep(time.Duration(rand.ExpFloat64() * float64(time.Second) / 300))
		calls.Go(func() {
			began := time.Now()
			must(pick(all...)(w.ctx, fmt.Sprint(rand.Uint64())))
			took[i] = float64(time.Since(began)) / float64(longTrip)
		})
	}
	calls.Wait()
	slices.Sort(took)
	w.say("%s, %d clients: p50 %.2f, p99 %.2f", name, clients, took[300], took[594])
	if took[300] > p50 || took[594] > p99 {
		w.t.Errorf("%s, %d clients: p50 is %.2f and p99 %.2f round trips, want %v and %v", name, clients, took[300], took[594], p50, p99)
	}
}

func TestDistantClientGetsAcksInOneRoundTrip(t *testing.T) {
	w := newSpreadCluster(t, 1, shortLink, longLink)
	w.acksWithin("Go", 1.15, 1.5, 1, w.nativePublisher)
	w.acksWithin("Go", 1.15, 1.5, 32, w.nativePublisher)
	w.acksWithin("NATS", 1.15, 1.5, 1, func() publisher { return w.natsPublisher("a", w.machines[0]) })
	w.acksWithin("gRPC", 1.15, 1.5, 1, func() publisher { return w.grpcPublisher("a") })
}

func TestDistantReplicasAckInOneRoundTrip(t *testing.T) {
	w := newSpreadCluster(t, 3, longLink, shortLink)
	w.acksWithin("Go", 1.15, 1.5, 1, w.nativePublisher)
	w.acksWithin("Go", 1.15, 1.5, 32, w.nativePublisher)
	w.acksWithin("gRPC", 1.15, 1.5, 1, func() publisher { return w.grpcPublisher("a") })
	w.acksWithin("Kafka", 1.5, 2.3, 1, func() publisher { // a Kafka client has at most five requests in flight
		c := w.connectKafka(kgo.ProducerLinger(longTrip / 5))
		return func(ctx context.Context, _ string) (uint64, error) {
			return 0, c.ProduceSync(ctx, &kgo.Record{Topic: "a"}).FirstErr()
		}
	})
	c := w.connect()
	must(c.CreateStream(w.ctx, client.StreamConfig{Name: "kv", KeepLatest: 1}))
	w.acksWithin("KV put", 1.15, 1.5, 1, func() publisher {
		kv := c.KV("kv")
		return func(ctx context.Context, key string) (uint64, error) { return kv.Put(ctx, key, []byte("x")) }
	})
}

func TestDistantFollowerAcksInTwoRoundTrips(t *testing.T) {
	w := newSpreadCluster(t, 3, longLink, shortLink)
	follower := w.machines[w.leader("a").id%3]
	for _, clients := range []int{1, 32} {
		w.acksWithin("NATS", 2.2, 2.3, clients, func() publisher {
			// A PING waits for the publishes before it, so this client pings only as often as nats.go does by default.
			nc := must(nats.Connect(follower.ip.String()+natsPort, nats.SetCustomDialer(natsDialer{w.newHost()}), nats.SkipHostLookup()))
			js := must(nc.JetStream())
			return func(_ context.Context, id string) (uint64, error) {
				return 0, errorOf(js.Publish("a", nil, nats.MsgId(id)))
			}
		})
	}
	w.acksWithin("HTTP", 2.2, 2.3, 1, func() publisher { return w.httpPublisher("a", follower) })
	w.acksWithin("gRPC", 2.2, 2.3, 1, func() publisher {
		service := w.logServiceAt(follower)
		return func(ctx context.Context, _ string) (uint64, error) {
			return 0, errorOf(service.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "a"}}))
		}
	})
}

// A worker does not wait until its acks are replicated.
func TestDistantReplicasDoNotSlowAQueue(t *testing.T) {
	w := newSpreadCluster(t, 3, longLink, shortLink)
	c, left := w.connect(), 5000
	for range left {
		w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a"}, nil), "publish")
	}
	w.ok(c.Flush(w.ctx), "flush")
	queue := must(c.Queue(w.ctx, "q", "a", client.FromFirst()))
	began := time.Now()
	for job, err := range queue.All(w.ctx) {
		w.ok(err, "job")
		job.Ack()
		if left--; left == 0 {
			break
		}
	}
	if took := time.Since(began); took > 3*longTrip {
		t.Errorf("the jobs took %v", took)
	}
}

// A bulk transfer has 128 MiB. Windows grow during the first half, and the second half is measured.
const bulkRecords, bulkBytes = 4096, 32 << 10

// bulkMeter returns a function that counts a record, and reports whether it was the last. Then it checks the MiB in a round trip.
func (w *world) bulkMeter(name string, least float64) func() bool {
	var half time.Time
	n := 0
	return func() bool {
		switch n++; n {
		case bulkRecords / 2:
			half = time.Now()
		case bulkRecords:
			got := float64(bulkRecords/2*bulkBytes>>20) * float64(longTrip) / float64(time.Since(half))
			if w.say("%s: %.1f MiB in a round trip", name, got); got < least {
				w.t.Errorf("%s: %.1f MiB in a round trip, want %v", name, got, least)
			}
		}
		return n == bulkRecords
	}
}

func (w *world) publishBulk(c *client.Client) {
	count, m := w.bulkMeter("publish", 8), client.Message{Subject: "a", Value: make([]byte, bulkBytes)}
	for range bulkRecords {
		w.ok(c.PublishAsync(w.ctx, m, func(client.Ack, error) { count() }), "publish")
	}
	w.ok(c.Flush(w.ctx), "flush")
}

func (w *world) readBulk(name string, records iter.Seq2[client.Record, error]) {
	last := w.bulkMeter(name, 8)
	for _, err := range records {
		if w.ok(err, name); last() {
			return
		}
	}
}

func (w *world) streamBulk(service logv1.LogServiceClient) {
	up := must(service.ProduceStream(w.ctx))
	go func() {
		r := &logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "a", Value: make([]byte, bulkBytes)}}}
		for range bulkRecords {
			w.ok(up.Send(r), "send")
		}
	}()
	for last, done := w.bulkMeter("ProduceStream", 4), false; !done; {
		for range must(up.Recv()).Acks {
			done = last()
		}
	}
	down := must(service.ConsumeStream(w.ctx))
	w.ok(down.Send(&logv1.ConsumeStreamRequest{Filter: "a", Positions: []*logv1.Position{{Stream: "a"}}}), "send")
	for last, done := w.bulkMeter("ConsumeStream", 4), false; !done; {
		for range must(down.Recv()).Records {
			done = last()
		}
	}
}

func TestDistantClientFillsTheLink(t *testing.T) {
	w := newSpreadCluster(t, 1, shortLink, longLink)
	c := w.connect()
	w.publishBulk(c)
	w.readBulk("subscription", must(c.Subscribe(w.ctx, "a", client.FromFirst())).All(w.ctx))
	w.readBulk("consumer group", must(c.Consumer(w.ctx, "g", "a", client.FromFirst())).All(w.ctx))
	for range 16 { // the grown windows leave room for these
		must(c.Subscribe(w.ctx, "a"))
	}
}

func TestDistantGRPCStreamFillsTheLink(t *testing.T) {
	w := newSpreadCluster(t, 1, shortLink, longLink)
	w.streamBulk(w.logServiceAt(w.machines[0]))
}

func TestDistantReplicasFillTheLink(t *testing.T) {
	w := newSpreadCluster(t, 3, longLink, shortLink)
	w.publishBulk(w.connect())
}

func TestDistantNodeForwardsGRPCStreams(t *testing.T) {
	w := newSpreadCluster(t, 4, longLink, shortLink)
	w.streamBulk(w.logServiceAt(w.machines[3])) // it has no replica
}

// If the disk is what records wait for, they share batches.
func TestDistantClientKeepsBatchesLargeForASlowDisk(t *testing.T) {
	for _, delay := range []time.Duration{shortLink.Delay, time.Millisecond} {
		w := newWorld(t)
		w.link.Delay, w.link.Jitter, w.syncTime = delay, shortLink.Jitter, 50*time.Millisecond
		w.boot(1)
		w.create(&adminv1.Stream{Name: "a", Partitions: 1})
		c := w.connect()
		for range 5000 {
			time.Sleep(time.Millisecond)
			w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a"}, nil), "publish")
		}
		w.ok(c.Flush(w.ctx), "flush")
		for _, run := range must(c.FetchRuns(w.ctx, "a", 0, 2000)).Runs[:5] {
			if first := must(wire.ParseBatch(run.Batches)); len(first.Bytes) < len(run.Batches) {
				t.Fatalf("delay %v: the entry at offset %d has several batches", delay, run.Base)
			}
		}
	}
}

// Two producers take turns, so each batch in flight needs its own range in the partition's table.
func TestDistantClientsResendAllInFlight(t *testing.T) {
	w := newSpreadCluster(t, 3, longLink, longLink)
	acked := map[uint64]string{}
	var producers sync.WaitGroup
	for p, c := range []*client.Client{w.connect(), w.connect(client.WithMaxBatchRecords(1))} {
		producers.Go(func() {
			next := uint64(0)
			for i := range 6000 {
				time.Sleep(rand.N(2 * time.Millisecond))
				value := fmt.Sprint(p, "/", i)
				w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a", Value: []byte(value)}, func(a client.Ack, err error) {
					if err != nil || a.Offset < next {
						w.fail("ack", "%s: offset %d, %v; want at least %d", value, a.Offset, err, next)
					}
					acked[a.Offset], next = value, a.Offset+1
				}), "publish")
			}
			w.ok(c.Flush(w.ctx), "flush")
		})
	}
	time.Sleep(time.Second)
	leader := w.leader("a")
	for _, h := range w.clients { // the batches are stored, but their acks are lost
		w.net.Cut(leader.ip, h.IP)
	}
	time.Sleep(rand.N(time.Second))
	leader.kill()
	producers.Wait()
	w.heal()
	for c, at := w.connect(), uint64(0); at < 12_000; {
		got := must(c.Fetch(w.ctx, "a", 0, client.FromOffset(at), client.Linearizable()))
		if at = got.Next; got.HighWatermark != 12_000 {
			t.Fatalf("%d records are stored", got.HighWatermark)
		}
		for _, r := range got.Records {
			if acked[r.Offset] != string(r.Value) {
				t.Fatalf("offset %d has %s, but was acked for %s", r.Offset, r.Value, acked[r.Offset])
			}
		}
	}
}
