//go:build sim

package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func (m *machine) zone() string { return fmt.Sprint("zone-", m.id) }

// newZones returns a cluster with a zone for each node, and the leader and a follower of its stream a.
func newZones(t *testing.T, options ...func(*env.Config)) (w *world, leader, follower *machine) {
	w = newWorld(t)
	w.configure = func(m *machine, cfg *env.Config) {
		cfg.Zone = m.zone()
		for _, set := range options {
			set(cfg)
		}
	}
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a"})
	time.Sleep(10 * time.Second)
	leader = w.leader("a")
	return w, leader, w.machines[leader.id%3]
}

// wantReadAt checks which nodes have served readers of the stream a in the last second.
func (w *world) wantReadAt(want ...*machine) {
	w.t.Helper()
	for _, m := range w.machines {
		r := m.replica(m.node().Catalog.State().Stream("a").ID, 0).Traffic.Measure(time.Now(), 0)
		if read := r.Subscriptions > 0 || r.SinceRead > 0 && r.SinceRead < time.Second; read != slices.Contains(want, m) {
			w.t.Errorf("node %d has readers: %v", m.id, read)
		}
	}
}

func TestReadersKeepToTheirZone(t *testing.T) {
	w, leader, follower := newZones(t)
	followers := []*machine{follower, w.machines[follower.id%3]}
	for zone, want := range map[string][]*machine{
		follower.zone(): {follower}, leader.zone(): {leader}, "": followers, "unknown": followers,
	} {
		c := w.connect(client.WithZone(zone))
		for range 4 {
			must(c.Fetch(w.ctx, "a", 0))
			must(c.Subscribe(w.ctx, "a"))
		}
		w.wantReadAt(want...)
		c.Close()
		time.Sleep(2 * time.Second)
	}
}

// narrowTo limits the links between a node and the others.
func (w *world) narrowTo(m *machine, bytesPerSecond int) {
	link := w.link
	link.BytesPerSecond = bytesPerSecond
	for _, other := range w.machines {
		if other != m {
			w.net.SetRoute(m.ip, other.ip, link)
		}
	}
}

func TestReadersLeaveAFollowerThatStaysBehind(t *testing.T) {
	w, _, follower := newZones(t)
	producer, zone := w.connect(), client.WithZone(follower.zone())
	sub, fetcher := must(w.connect(zone).Subscribe(w.ctx, "a")), w.connect(zone)
	var published, subscribed, fetched uint64
	go func() {
		for r, err := range sub.All(w.ctx) {
			if err != nil || r.Offset != subscribed {
				w.fail("subscription", "offset %d, %v; want %d", r.Offset, err, subscribed)
				return
			}
			subscribed++
		}
	}()
	go func() {
		for {
			got, err := fetcher.Fetch(w.ctx, "a", 0, client.FromOffset(fetched), client.MaxWait(time.Second))
			if err != nil {
				w.fail("fetch", "%v", err)
				return
			}
			fetched = got.Next
		}
	}()
	publish := func(seconds, size int) (mostLag uint64) {
		for range 10 * seconds {
			published = must(producer.Publish(w.ctx, client.Message{Subject: "a", Value: make([]byte, size)})).Offset + 1
			time.Sleep(100 * time.Millisecond)
			mostLag = max(mostLag, published-min(subscribed, fetched))
		}
		return mostLag
	}
	w.narrowTo(follower, 50_000)
	if lag := publish(25, 10_000); lag > 100 {
		t.Errorf("a reader was %d records behind", lag)
	}
	if lag := publish(30, 10_000); lag > 10 {
		t.Errorf("a reader was still %d records behind", lag)
	}
	w.narrowTo(follower, w.link.BytesPerSecond)
	publish(100, 10)
	w.wantReadAt(follower)
}

// Each reader of another replica would need its own copy of the records on the link.
func TestForwardedReadersReturnToTheirNode(t *testing.T) {
	w, _, follower := newZones(t)
	var read [4]uint64
	for i := range read {
		stream := must(w.logServiceAt(follower).ConsumeStream(w.ctx))
		w.ok(stream.Send(&logv1.ConsumeStreamRequest{Filter: "a"}), "send")
		go func() {
			for got, err := stream.Recv(); err == nil; got, err = stream.Recv() {
				read[i] += uint64(len(got.Records))
			}
		}()
	}
	time.Sleep(time.Second)
	w.wantReadAt(follower)
	producer := w.connect()
	w.narrowTo(follower, 20_000)
	time.AfterFunc(15*time.Second, func() { w.narrowTo(follower, 250_000) })
	const records = 1200
	for range records {
		must(producer.Publish(w.ctx, client.Message{Subject: "a", Value: make([]byte, 10_000)}))
		time.Sleep(100 * time.Millisecond)
	}
	if w.wantReadAt(follower); read != [...]uint64{records, records, records, records} {
		t.Errorf("the readers have %d of %d records", read, records)
	}
}

// The follower lacks only a few records, which are only a moment old. It needs ten seconds for them.
func TestCanStopCountsLagInTime(t *testing.T) {
	w, leader, follower := newZones(t)
	canStop := func(m *machine) (ok bool) {
		w.ok(w.admin(leader, func(ctx context.Context, c *grpc.ClientConn) error {
			got, err := adminv1.NewFindingServiceClient(c).CanStop(ctx, &adminv1.CanStopRequest{Node: uint64(m.id)})
			ok = got.GetOk()
			return err
		}), "can-stop")
		return ok
	}
	c := w.connect()
	w.narrowTo(follower, 500_000)
	for _, records := range []int{10, 500} {
		for range records {
			must(c.Publish(w.ctx, client.Message{Subject: "a", Value: make([]byte, 10_000)}))
		}
		if ok := canStop(leader); ok != (records == 10) {
			t.Errorf("after %d records, the leader can stop: %v", records, ok)
		}
	}
	if !canStop(follower) {
		t.Error("the follower that lags cannot stop")
	}
	if time.Sleep(30 * time.Second); !canStop(leader) {
		t.Error("the leader cannot stop after the follower has caught up")
	}
}
