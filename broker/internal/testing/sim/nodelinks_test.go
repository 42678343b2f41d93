//go:build sim

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/ca"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const zoneTrip = 50 * time.Millisecond

// zoneLink returns a link with a round trip of zoneTrip.
func zoneLink(bytesPerSecond int) Link { return Link{zoneTrip / 2, 1, bytesPerSecond} }

// newCopyCluster returns three nodes with large segments, and a stream a.
func newCopyCluster(t *testing.T, moveRate int64, s *adminv1.Stream) *world {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MoveRate, c.MemoryLimit = 4<<20, moveRate, 2<<30 }
	w.boot(3)
	s.Name = "a"
	w.create(s)
	return w
}

// spreadNodes sets the links between all machines, and waits until the nodes have measured them.
func (w *world) spreadNodes(l Link) {
	for _, m := range w.machines {
		m.setRoutes(l)
	}
	time.Sleep(5 * time.Second)
}

// replicaOfA returns the machine's replica of the first partition of stream a, or nil.
func (m *machine) replicaOfA() *replica.Partition {
	return m.replica(m.node().Catalog.State().Stream("a").ID, 0)
}

// sized returns a record of stream a with a new key and random bytes.
func sized(size int) client.Message {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(rand.N(256))}).Read(value)
	return client.Message{Subject: "a", Key: fmt.Append(nil, rand.Int()), Value: value}
}

// Each client has at most one record in flight, so only the nodes can add a wait.
func TestFarReplicasCommitInOneRoundTrip(t *testing.T) {
	for _, rate := range []int{30, 300, 1500} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			w := newCopyCluster(t, 0, &adminv1.Stream{})
			var clients []*client.Client
			for i := range rate / 6 {
				clients = append(clients, w.connect())
				must(clients[i].Publish(w.ctx, sized(100)))
			}
			w.spreadNodes(zoneLink(LAN.BytesPerSecond))
			log := w.leader("a").replicaOfA().Raft.Log()
			first, began := log.Bounds().Last, time.Now()
			var trips []float64
			var all sync.WaitGroup
			for i := range 3 * rate {
				time.Sleep(rand.N(2 * time.Second / time.Duration(rate)))
				all.Go(func() {
					sent := time.Now()
					must(clients[i%len(clients)].Publish(w.ctx, sized(100)))
					trips = append(trips, float64(time.Since(sent))/float64(zoneTrip))
				})
			}
			all.Wait()
			slices.Sort(trips)
			p50, p99 := trips[len(trips)/2], trips[len(trips)*99/100]
			entries := int(log.Bounds().Last-first) / int(time.Since(began)/zoneTrip)
			t.Logf("p50 %.2f and p99 %.2f round trips, with %d entries in each", p50, p99, entries)
			if p50 > 1.15 || p99 > 1.5 || entries > 16 {
				t.Error("want at most 1.15, 1.5 and 16")
			}
		})
	}
}

// A large append changes to the other connection, so it waits for the answers to the small ones.
func TestFarReplicasWithMixedSizes(t *testing.T) {
	const small, large, rate = 100, 100 << 10, 30
	w := newCopyCluster(t, 0, &adminv1.Stream{})
	var clients []*client.Client
	for i := range 10 {
		clients = append(clients, w.connect())
		must(clients[i].Publish(w.ctx, sized(small)))
	}
	w.spreadNodes(zoneLink(LAN.BytesPerSecond))
	trips := make(map[int][]float64)
	var all sync.WaitGroup
	for i := range 10 * rate {
		time.Sleep(rand.N(2 * time.Second / rate))
		size := small
		if i%20 == 0 {
			size = large
		}
		all.Go(func() {
			sent := time.Now()
			must(clients[i%len(clients)].Publish(w.ctx, sized(size)))
			trips[size] = append(trips[size], float64(time.Since(sent))/float64(zoneTrip))
		})
	}
	all.Wait()
	slices.Sort(trips[small])
	if p90, worst := trips[small][len(trips[small])*9/10], slices.Max(trips[large]); p90 > 1.15 || worst > 2.3 {
		t.Errorf("small records take %.2f round trips at p90, and large ones up to %.2f; want at most 1.15 and 2.3", p90, worst)
	}
}

// A reader on a follower learns of a commit while later entries are in flight.
func TestFarFollowerLearnsEachCommit(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{})
	clients := []*client.Client{w.connect(), w.connect()}
	for _, c := range clients {
		must(c.Publish(w.ctx, sized(1)))
	}
	w.spreadNodes(zoneLink(LAN.BytesPerSecond))
	follower := w.machines[w.leader("a").id%3].replicaOfA()
	for _, c := range clients {
		go c.Publish(w.ctx, sized(1))
		time.Sleep(zoneTrip * 19 / 20)
	}
	if high := follower.High(); high != 3 {
		t.Errorf("the follower's high watermark is %d after 1.9 round trips, want 3", high)
	}
}

// Each link needs 50 s for the record, and 4 s for each of its TLS records.
func TestNarrowLinksKeepTheirLeaders(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("tls=", secure), func(t *testing.T) {
			w := newWorld(t)
			var options []client.Option
			if secure {
				authority := must(ca.Init(t.TempDir()))
				w.configure = func(m *machine, c *env.Config) {
					c.Certs, c.Secret = t.TempDir(), ""
					w.ok(authority.WriteNode(c.Certs, "node", []string{m.ip.String()}), "certificate")
				}
				options = append(options, client.WithCertificates(authority.Dir()))
			}
			w.boot(3)
			c := w.connect(options...)
			must(c.CreateStream(w.ctx, client.StreamConfig{Name: "a", Partitions: 3}))
			w.await("create", patience, w.settled)
			w.spreadNodes(zoneLink(4 << 10))
			terms := func() (sum int) {
				for _, g := range w.machines[0].node().Replicas.Groups() {
					sum += int(g.Term())
				}
				return sum
			}
			before := terms()
			w.succeeds("publish", 2*time.Minute, func(ctx context.Context) error { return errorOf(c.Publish(ctx, sized(200<<10))) })
			if elections := terms() - before; elections > 0 {
				t.Errorf("there were %d elections", elections)
			}
			for _, m := range w.machines {
				m.run.host.Reset()
			}
			w.succeeds("reconnect", time.Minute, func(ctx context.Context) error { return errorOf(c.Publish(ctx, sized(1))) })
		})
	}
}

// A record is on its way through narrow links when the leader loses power.
func TestNarrowLinksHideNoDeadLeader(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{})
	leader, c := w.leader("a"), w.connect()
	leader.setRoutes(zoneLink(4 << 10))
	go w.connect().Publish(w.ctx, sized(200<<10))
	time.Sleep(10 * time.Second)
	leader.isolate()
	leader.cutPower()
	w.succeeds("publish", 5*time.Second, func(ctx context.Context) error { return errorOf(c.Publish(ctx, sized(1))) })
}
