//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/consume"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// streamNamed returns a stream as the catalog's leader has it.
func (w *world) streamNamed(name string) *catalog.Stream {
	w.until("a leader of the catalog", func() bool { return w.leadersCatalog() != nil })
	return w.leadersCatalog().Stream(name)
}

func (w *world) freeze(stream string) (id uint64) {
	w.setReadOnly(stream, &adminv1.ReadOnly{MovesTo: "elsewhere"})
	id = w.streamNamed(stream).ID
	w.settle(id)
	return id
}

// standBy makes a stream a standby in place, as a failback does.
func (w *world) standBy(stream string) (id uint64) {
	id = w.freeze(stream)
	w.change(&adminv1.Stream{Name: stream, Mirror: &adminv1.Mirror{Source: "elsewhere", Origin: "o", Standby: true}}, "mirror")
	w.settle(id)
	return id
}

func (w *world) promote(stream string) {
	w.change(&adminv1.Stream{Name: stream}, "restoring")
	time.Sleep(5 * time.Second)
}

// mirror repeats MirrorConsumers until it has no problem.
func (w *world) mirror(r *adminv1.MirroredConsumers, all ...*saved.Consumer) {
	for _, c := range all {
		r.Consumers, r.SourceNames = append(r.Consumers, c.Encode()), append(r.SourceNames, c.Name)
	}
	w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewMirrorServiceClient(conn).MirrorConsumers(ctx, &adminv1.MirrorConsumersRequest{Partitions: []*adminv1.MirroredConsumers{r}})
		if err == nil && (got.Partitions[0].Problem != "" || len(got.Partitions[0].Refused) > 0) {
			return fmt.Errorf("%v", got)
		}
		return err
	})
}

func (w *world) briefly() context.Context {
	ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
	w.t.Cleanup(cancel)
	return ctx
}

// The heir has the log of the partition, but not the catalog in which the stream is read-only.
func TestLeaderWithAnOldCatalogFindsTheFence(t *testing.T) {
	for _, through := range []string{"entry", "snapshot"} {
		t.Run(through, func(t *testing.T) {
			w := newCluster(t, 5)
			w.create(&adminv1.Stream{Name: "a"})
			w.placeOn("a", 1, 2, 3)
			time.Sleep(10 * time.Second)
			leader, keeper, heir := w.machines[0], w.machines[1], w.machines[2]
			w.ok(w.leaderOfCatalog().handCatalogTo(keeper), "hand over the catalog")
			c, id := w.connectOnlyTo(heir), w.streamNamed("a").ID
			w.publishMore(c, "a", 200, ledger{})
			w.ok(must(c.Queue(w.ctx, "q", "a")).Close(), "leave")
			// The heir reaches only the leader. That lacks links too, so it does not take over the catalog.
			for _, pair := range [][2]int{{2, 1}, {2, 3}, {2, 4}, {0, 3}, {0, 4}} {
				a, b := w.machines[pair[0]].ip, w.machines[pair[1]].ip
				w.net.Cut(a, b)
				w.net.Cut(b, a)
			}
			if through == "snapshot" {
				heir.isolate()
			}
			operator := keeper.node().Engine.As(auth.Identity{})
			must(operator.UpdateStream(w.ctx, "a", catalog.StreamUpdate{ReadOnly: &catalog.ReadOnly{MovesTo: "elsewhere"}}, false))
			must(operator.Settle(w.ctx, id))
			if through == "snapshot" {
				for range 500 { // they fill the segment with the fence
					w.ok(consume.Of(leader.replica(id, 0)).Command(func(out *consumers.Commands) { out.Mark(99, strings.Repeat("x", 100)) }), "fill")
				}
				w.ok(leader.replica(id, 0).Raft.DeleteBelow(200), "delete")
				w.net.Reconnect(leader.ip, heir.ip)
			}
			w.until("the heir leads", func() bool {
				if p := heir.replica(id, 0); p != nil && p.Raft.IsLeader() {
					return true
				}
				_ = leader.replica(id, 0).Raft.Group().Transfer(w.briefly(), keeper.node().Catalog.State().Nodes[uint64(heir.id)].Server())
				return false
			})
			p := heir.replica(id, 0)
			if time.Sleep(100 * time.Millisecond); p.Stream().ReadOnly != nil || !p.Fenced() {
				t.Fatalf("the heir has %+v and the fence %d", p.Stream(), p.Fence.Load())
			}
			fence := p.Fence.Load()
			if _, err := heir.node().Engine.As(auth.Identity{}).Open(&wire.Open{Stream: id, MapVersion: p.Stream().MapVersion}); err == nil {
				t.Error("a producer opens")
			}
			if _, err := w.connectOnlyTo(heir).Queue(w.briefly(), "q", "a"); err == nil {
				t.Error("a worker joins")
			}
			w.cutAllPower()
			w.heal()
			w.until("the fence after a restart", func() bool { return heir.replica(id, 0) != nil && heir.replica(id, 0).Fence.Load() == fence })
			if ends := w.settle(id); ends[0] != 200 {
				t.Errorf("the stream has changed, and ends at %v", ends)
			}
			w.setReadOnly("a", nil)
			w.settle(id)
			must(w.connect().Publish(w.ctx, client.Message{Subject: "a"}))
		})
	}
}

// A catalog that was recovered from an old copy never reaches the revision of the fence.
func TestFenceBeyondTheCatalogIsLifted(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	p := w.leader("a").replica(w.streamNamed("a").ID, 0)
	w.ok(consume.Of(p).Command(func(out *consumers.Commands) { out.Fence(1 << 30) }), "fence")
	for range 2 {
		c := w.connect()
		w.succeeds("publish", 15*time.Second, publishOne(c, "a"))
		q := must(c.Queue(w.ctx, "q", "a"))
		must(q.Fetch(w.ctx, 1, time.Minute))[0].Ack()
		w.ok(q.Close(), "ack")
		w.leader("a").cutPower()
	}
}

// The clients miss the acks of their batches, and send them again when the stream is read-only.
func TestStoredBatchIsNotRefused(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c, k := w.connect(), w.connectKafka(kgo.ProducerLinger(0))
	publishers := []func(context.Context) error{publishOne(c, "a"),
		func(ctx context.Context) error { return k.ProduceSync(ctx, &kgo.Record{Topic: "a"}).FirstErr() }}
	for _, publish := range publishers {
		w.ok(publish(w.ctx), "the first publish")
	}
	results := make(chan error)
	for _, m := range w.machines {
		m.disk.SyncTime = 100 * time.Millisecond
	}
	for _, publish := range publishers {
		go func() { results <- publish(w.ctx) }()
	}
	time.Sleep(20 * time.Millisecond)
	for _, m := range w.machines {
		w.net.Cut(m.ip, w.clients[1].IP)
		w.net.Cut(m.ip, w.clients[2].IP)
	}
	if ends := w.settle(w.freeze("a")); ends[0] != 4 {
		t.Fatalf("the stream ends at %v", ends)
	}
	time.Sleep(time.Minute) // they give up their connections
	w.heal()
	for range publishers {
		w.ok(<-results, "a publish that is stored")
	}
	for _, publish := range publishers {
		if err := publish(w.ctx); !isReadOnly(err) && !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("a new publish: %v", err)
		}
	}
}

func TestStandbyTakesConsumers(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishMore(w.connect(), "a", 10, ledger{})
	js := w.connectNATS(w.addresses(natsPort, nil))
	n := must(js.CreateConsumer(w.ctx, "a", jetstream.ConsumerConfig{Durable: "n"}))
	w.ok(must(n.Next()).DoubleAck(w.ctx), "ack")
	oldTag := w.streamNamed("a").ETag()
	id := w.standBy("a")
	ofNATS := w.saveAll(id, 1)[0]["a.n"]
	ofNATS.Floor, ofNATS.Done = 2, []consumers.Range{{Start: 3, End: 10}}
	queue := &saved.Consumer{Name: "q", Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"a"}}}
	group := &saved.Consumer{Name: "g", Committed: true, Config: wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{">"}}}
	due := time.Now().Add(time.Hour).UnixMilli()
	for i, step := range []func(){
		func() { queue.Floor, group.Floor, group.Metadata = 2, 3, "three" },
		func() {
			queue.Done, group.Metadata = []consumers.Range{{Start: 4, End: 5}, {Start: 7, End: 8}}, "again"
		},
		func() {
			queue.Failures = []consumers.Failure{{Offset: 2, Count: 1, Deliveries: 2, Due: due, Reason: "later"}}
		},
		func() { queue.Progress, group.Floor = saved.Progress{Floor: 1}, 1 }, // a seek back
		func() { queue.Config.AckWait, queue.PausedUntil = time.Minute, due },
		func() {
			queue.PausedUntil, queue.Done = 0, []consumers.Range{{Start: 3, End: 10}}
			queue.Failures = []consumers.Failure{{Offset: 1, Count: 1, Deliveries: 1, Due: due}}
		},
	} {
		step()
		time.AfterFunc(rand.N(10*time.Millisecond), w.leader("a").cutPower)
		w.mirror(&adminv1.MirroredConsumers{Id: id, Etag: w.streamNamed("a").ETag()}, queue, group, ofNATS)
		time.Sleep(10 * time.Millisecond)
		w.cutAllPower()
		w.heal()
		has := w.saveAll(id, 1)[0]
		for _, want := range []*saved.Consumer{queue, group, ofNATS} {
			if got := has[want.Name]; got == nil || !got.Same(*want) {
				t.Fatalf("step %d: %+v, want %+v", i, got, want)
			}
		}
		w.await("restart", time.Minute, w.settled)
	}

	queue.Done[0].End, group.Floor = 20, 20
	w.mirror(&adminv1.MirroredConsumers{Id: id}, queue, group)
	stale := &adminv1.MirroredConsumers{Id: id, Etag: oldTag, Compare: true, RemoveOthers: true}
	for _, m := range w.machines {
		if _, err := m.node().Engine.As(auth.Identity{}).MirrorConsumers(w.ctx, stale); !strings.Contains(fmt.Sprint(err), "has changed") {
			t.Errorf("node %d with an old etag: %v", m.id, err)
		}
	}
	c := w.connect()
	if _, err := c.Queue(w.ctx, "q", "a"); !isReadOnly(err) {
		t.Errorf("a worker at the standby: %v", err)
	}
	w.promote("a")
	if _, err := w.machines[0].node().Engine.As(auth.Identity{}).MirrorConsumers(w.ctx, &adminv1.MirroredConsumers{Id: id}); err == nil {
		t.Error("the promoted stream takes consumers")
	}
	w.publishMore(c, "a", 1, ledger{})
	var jobs, messages []uint64
	for q, ctx := must(c.Queue(w.ctx, "q", "a")), w.briefly(); ctx.Err() == nil; {
		got, _ := q.Fetch(ctx, 10, time.Second)
		for _, d := range got {
			jobs = append(jobs, d.Offset)
		}
	}
	n = must(w.connectNATS(w.addresses(natsPort, nil)).Consumer(w.ctx, "a", "n"))
	for m := range must(n.Fetch(10, jetstream.FetchMaxWait(time.Second))).Messages() {
		messages = append(messages, must(m.Metadata()).Sequence.Stream-1)
	}
	committed := must(w.kafkaMemberAt(w.coordinator(), w.connectKafka(), "g", "a").fetch())
	if got := fmt.Sprint(jobs, messages, committed); got != "[2 10] [2 10] 10" {
		t.Errorf("the queue, the NATS consumer and the Kafka group continue with %s", got)
	}
}

// The consumer may also read stream b, which does not become a standby.
func TestConsumerSurvivesAStandbyInPlace(t *testing.T) {
	for _, filter := range []string{"a.x", "*.x"} {
		for _, copied := range []string{"nothing", "the same", "progress", "settings", "filters"} {
			t.Run(filter+" "+copied, func(t *testing.T) {
				b := newBilling(newCluster(t, 3))
				inB := func(values string) string { return map[string]string{"*.x": values}[filter] }
				b.put("a.x1 b.x1")
				b.drains(filter, "a.x1"+inB(" b.x1"), client.ExpireAfter(time.Hour))
				b.put("a.x2 a.x3 b.x2")
				id, want, expire := b.standBy("a"), "a.x2 a.x3", time.Hour
				c := b.saveAll(id, 1)[0]["billing"]
				switch copied {
				case "filters":
					c.Config.Filters = []string{strings.Replace(filter, "x", "*", 1)}
					fallthrough
				case "settings":
					expire = 2 * time.Hour
					fallthrough
				case "progress":
					c.Floor, want = 2, "a.x3"
				}
				if c.Config.Expire = expire; copied != "nothing" {
					b.mirror(&adminv1.MirroredConsumers{Id: id, Compare: true}, c)
				}
				b.cutAllPower()
				b.heal()
				time.Sleep(30 * time.Second)
				b.promote("a")
				if got := b.saveAll(id, 1)[0]["billing"]; got == nil || !got.Same(*c) {
					t.Fatalf("after the promotion: %+v, want %+v", got, c)
				}
				b.drains(c.Config.Filters[0], want+inB(" b.x2"), client.FromNext())
				b.lags(0)
				b.hasFilters(c.Config.Filters...)
			})
		}
	}
}

// The standby frees other segments than its source. An idle consumer must not take that for a loss.
func TestStandbyOfAWorkQueueFreesItsDisk(t *testing.T) {
	w := newCluster(t, 3)
	js := w.connectNATS(w.addresses(natsPort, nil))
	stream := must(js.CreateStream(w.ctx, jetstream.StreamConfig{Name: "N", Subjects: []string{"n.>"}, Replicas: 3, Retention: jetstream.WorkQueuePolicy}))
	must(stream.CreateConsumer(w.ctx, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "n.rare"}))
	for range 100 {
		must(js.Publish(w.ctx, "n.x", make([]byte, 1000)))
	}
	name := w.leadersCatalog().Living()[0].Name
	id := w.standBy(name)
	idle := w.saveAll(id, 1)[0][name+".idle"]
	consumed := must(offsets.Set{{End: 99}, {Start: 100, End: 200}}.MarshalText())
	for range 2 {
		w.mirror(&adminv1.MirroredConsumers{Id: id, Compare: true, Consumed: consumed}, idle)
		w.until("the log start moves", func() bool { return w.leader(name).replica(id, 0).Start() > 50 })
	}
	if got, start := w.saveAll(id, 1)[0][idle.Name], w.leader(name).replica(id, 0).Start(); got.Floor < start || got.Lost > 0 {
		t.Errorf("the log starts at %d, and the consumer is %+v", start, got.Progress)
	}
	w.promote(name)
	must(js.Publish(w.ctx, "n.rare", nil))
	if state := must(stream.Info(w.ctx)).State; state.Msgs != 2 || state.FirstSeq != 100 {
		t.Errorf("the stream has %+v, want the sequences 100 and 101", state)
	}
}
