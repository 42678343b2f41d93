//go:build sim

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// steadyLoad publishes to the stream "a" at a fixed rate, and measures how long each record takes on each way.
type steadyLoad struct {
	*world
	sent []time.Time
	took map[string]map[int]time.Duration // by way and record
}

// startLoad creates the stream. Each client knows only the address of the returned machine, which leads partition 0.
func (w *world) startLoad(partitions uint32) (*steadyLoad, *machine) {
	w.create(&adminv1.Stream{Name: "a", Partitions: partitions})
	l, m := &steadyLoad{world: w, took: map[string]map[int]time.Duration{}}, w.leader("a")
	connect := func(options ...client.Option) *client.Client {
		c := must(client.Connect(w.ctx, m.address(), append(options, client.WithDialer(w.newHost().DialContext))...))
		w.t.Cleanup(func() { go c.Close() })
		return c
	}
	acked, worked := l.way("ack"), l.way("queue")
	go must(connect().Consumer(w.ctx, "group", "a")).Each(w.ctx, l.way("group"))
	go must(connect(client.WithLocalReads()).Subscribe(w.ctx, "a", client.FromFirst())).Each(w.ctx, l.way("subscription"))
	go must(connect().Queue(w.ctx, "queue", "a")).Each(w.ctx, func(d client.Delivery) error { return worked(d.Record) })
	go func(c *client.Client) {
		for ; w.ctx.Err() == nil; time.Sleep(40 * time.Millisecond) {
			key := fmt.Append(nil, len(l.sent))
			l.sent = append(l.sent, time.Now())
			w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a", Key: key}, func(_ client.Ack, err error) {
				w.ok(err, "ack")
				_ = acked(client.Record{Key: key})
			}), "publish")
		}
	}(connect())
	time.Sleep(2*time.Second + rand.N(time.Second))
	return l, m
}

// way returns the function that notes the first arrival of a record.
func (l *steadyLoad) way(name string) func(client.Record) error {
	took := map[int]time.Duration{}
	l.took[name] = took
	return func(r client.Record) error {
		if i := must(strconv.Atoi(string(r.Key))); took[i] == 0 {
			took[i] = time.Since(l.sent[i])
		}
		return nil
	}
}

// measure returns for each way a quantile of the records that are published from now on for a while.
func (l *steadyLoad) measure(d time.Duration, quantile float64) map[string]time.Duration {
	from := max(len(l.sent)-1, 0)
	time.Sleep(d)
	to, result := len(l.sent), map[string]time.Duration{}
	for way, took := range l.took {
		var all []time.Duration
		for i := from; i < to; i++ {
			l.until(fmt.Sprint(way, " of record ", i), func() bool { return took[i] > 0 })
			all = append(all, took[i])
		}
		slices.Sort(all)
		result[way] = all[int(quantile*float64(len(all)-1))]
	}
	l.say("quantile %v: %v", quantile, result)
	return result
}

// leads returns how many groups the node leads in the view of another one.
func (m *machine) leads() (count int) {
	other := m.next().node()
	for _, g := range other.Replicas.Groups() {
		if other.NodeOf(g.Leader()) == uint64(m.id) {
			count++
		}
	}
	return count
}

func TestHungNodeIsReplacedQuickly(t *testing.T) {
	limits := map[string]time.Duration{"freeze": time.Second, "power": time.Second, "isolate": time.Second, "hungdisk": 2 * time.Second}
	for _, fault := range namesOf(limits) {
		t.Run(fault, func(t *testing.T) {
			l, m := newCluster(t, pick(3, 3, 5)).startLoad(pick[uint32](1, 12))
			faults[fault](nil, m)
			for way, longest := range l.measure(7*time.Second, 1) {
				if longest > limits[fault] {
					t.Errorf("%s: a record took %v", way, longest)
				}
			}
			l.heal()
			l.catch("return", 15*time.Second, time.Second, func() bool { return l.leader("a") == m })
		})
	}
}

func TestStutteringNodeLeadsNothing(t *testing.T) {
	causes := map[string]string{"stutter": "its process stands still", "stalls": "its disk stands still"}
	for _, fault := range namesOf(causes) {
		t.Run(fault, func(t *testing.T) {
			w := newWorld(t)
			w.configure = func(_ *machine, cfg *env.Config) { cfg.SegmentBytes = 1 << 20 } // new segments would decide the p99
			w.boot(3)
			l, m := w.startLoad(12)
			usual := l.measure(5*time.Second, 0.99)
			faults[fault](nil, m)
			time.Sleep(10 * time.Second)
			if m.leads() > 0 {
				t.Errorf("after 10 s the node leads %d groups", m.leads())
			}
			for way, p99 := range l.measure(10*time.Second, 0.99) {
				if p99 > 3*usual[way] {
					t.Errorf("%s: the p99 is %v, and was %v", way, p99, usual[way])
				}
			}
			l.awaitSick(m, causes[fault])
		})
	}
}

// A client that gets no word of the hang stays with the old leader, which must not give it the jobs of those that leave.
func TestDeposedLeaderKeepsTheJobsOfWorkersThatLeave(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	m, leaving := w.leader("jobs"), w.worker(client.OnDemand())
	staying := &jobWorker{Queue: must(w.connectOnlyTo(m).Queue(w.ctx, "workers", "jobs", client.OnDemand())), w: w}
	w.add("a1 b1")
	leaving.gets("a1/1", time.Second)
	staying.gets("b1/1", time.Second)
	time.Sleep(2 * time.Second)
	m.isolate()
	staying.gets("", 2*time.Second)
}

// The stream "single" has no other replica, so a client that closed its connection would lose its jobs.
func TestSuspicionClosesNoConnection(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 3})
	w.create(&adminv1.Stream{Name: "single", Replicas: 1})
	c, m := w.connect(), w.leader("single")
	w.ok(publishEverywhere(w.ctx, c), "publish")
	w.publishMore(c, "single", 1, ledger{})
	q := must(c.Queue(w.ctx, "workers", "single"))
	job := must(q.Fetch(w.ctx, 1, time.Second))[0]
	time.Sleep(2 * time.Second)
	connects := c.Stats().Connects

	m.pause(true)
	w.succeeds("publish", time.Second, func(ctx context.Context) error { return publishEverywhere(ctx, c) })
	m.pause(false)
	job.Ack()
	w.ok(q.Flush(w.ctx), "ack")
	time.Sleep(15 * time.Second)
	w.ok(publishEverywhere(w.ctx, c), "publish")
	if now := c.Stats().Connects; now != connects || m.leads() == 0 {
		t.Errorf("%d connections, and %d before; the node leads %d groups", now, connects, m.leads())
	}
}
