//go:build sim || faults

package consume_test

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// remote is a shop whose client can lose its network.
type remote struct {
	shop
	mu      sync.Mutex
	down    bool
	blocked string // an address that it does not reach
	conns   []net.Conn
}

func (s *shop) remote(options ...client.Option) *remote {
	r := &remote{shop: *s}
	c, err := client.Connect(s.ctx, s.nodes[0].Addr().String(), append(options, client.WithDialer(r.dial))...)
	s.is(err, nil)
	s.t.Cleanup(func() { _ = c.Close() })
	r.Client = c
	return r
}

func (r *remote) dial(_ context.Context, address string) (net.Conn, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conns = append(r.conns, conn); r.down || address == r.blocked {
		_ = conn.Close()
	}
	return conn, nil
}

// disconnect returns when both sides have noticed it. The client must be the only member.
func (r *remote) disconnect() {
	r.mu.Lock()
	r.down = true
	for _, conn := range r.conns {
		_ = conn.Close()
	}
	r.mu.Unlock()
	Eventually(r.t, "the member is gone", func() bool {
		return r.Stats().Connections == 0 && !slices.ContainsFunc(r.billing("orders"), func(c consume.State) bool { return len(c.Members) > 0 })
	})
}

func (r *remote) reconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down, r.blocked = false, ""
}

// billing returns the consumer in each partition of a stream that has it.
func (s *shop) billing(stream string) (all []consume.State) {
	for p := range s.stream(stream).Partitions {
		_, a := s.leader(stream, uint32(p))
		all = append(all, a.States("billing")...)
	}
	return all
}

func (s *shop) work(options ...client.QueueOption) *client.Queue {
	s.t.Helper()
	q, err := s.Queue(s.ctx, "billing", "*.new", append(options, client.JoinAll())...)
	s.is(err, nil)
	return q
}

// transfer gives a partition of orders another leader.
func (s *shop) transfer(partition uint32) {
	from, _ := s.leader("orders", partition)
	to, group := s.nodes[(slices.Index(s.nodes, from)+1)%3], s.stream("orders").Partitions[partition].Group
	s.is(from.Placer.TransferGroup(s.ctx, from.Replicas.Group(group), to.Self), nil)
}

func (s *shop) hasMaxDeliveries(stream string, want uint32) {
	s.t.Helper()
	var all []consume.State
	Eventually(s.t, "the worker has joined all partitions", func() bool {
		all = slices.DeleteFunc(s.billing(stream), func(c consume.State) bool { return len(c.Members) == 0 })
		return len(all) == len(s.stream(stream).Partitions)
	})
	for p, c := range all {
		if c.Config.MaxDeliveries != want {
			s.t.Fatalf("%s/%d has MaxDeliveries %d, want %d", stream, p, c.Config.MaxDeliveries, want)
		}
	}
}

func TestRejoinKeepsSettings(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	q := r.work(client.MaxDeliveries(2))
	s.is(s.work(client.MaxDeliveries(100)).Close(), nil)
	s.transfer(1)
	s.hasMaxDeliveries("orders", 100)

	r.disconnect()
	s.is(s.work(client.MaxDeliveries(200)).Close(), nil)
	Grow(t, s.nodes[0], "orders", 3)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds", Partitions: 2}), nil)
	s.put("refunds.new", 1, "a")
	r.reconnect()
	fetchJobs(t, q, 1)
	s.hasMaxDeliveries("orders", 200)
	s.hasMaxDeliveries("refunds", 200)
}

func TestLateJoinKeepsSettings(t *testing.T) {
	s := openShop(t)
	for p := range uint32(2) {
		for n, _ := s.leader("orders", p); n != s.nodes[p]; n, _ = s.leader("orders", p) {
			s.transfer(p)
		}
	}
	r := s.remote()
	r.mu.Lock()
	r.blocked = s.nodes[1].Addr().String()
	r.mu.Unlock()
	_, err := r.Queue(s.ctx, "billing", "*.new", client.MaxDeliveries(2))
	s.is(err, nil)
	r.disconnect()
	s.is(s.work(client.MaxDeliveries(100)).Close(), nil)
	r.reconnect()
	s.hasMaxDeliveries("orders", 100)
}

func TestJoinAsStored(t *testing.T) {
	s := openShop(t)
	s.is(s.join(client.AsStored()).Close(), nil)
	s.put("orders.new", 0, "a")
	_, err := s.Consumer(s.ctx, "billing", "*.old", client.AsStored())
	s.is(err, client.ErrConsumerExists)
	s.reads(s.join(client.AsStored()), "a")
}

func TestRejoinKeepsARemoval(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	c := r.join()
	r.disconnect()
	_, err := adminv1.NewConsumerServiceClient(Administer(t, s.nodes[0]).Conn).DeleteConsumer(s.ctx, &adminv1.DeleteConsumerRequest{Consumer: "billing"})
	s.is(err, nil)
	s.put("orders.new", 0, "a")
	r.reconnect()
	s.is(c.Each(s.ctx, func(client.Record) error { return errFails }), client.ErrFenced)
	if back := s.billing("orders"); len(back) > 0 {
		t.Errorf("the consumer is back in %d partitions", len(back))
	}
}

// The leader of partition 1 is new.
func TestRejoinAfterExpirySkipsNothing(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	c := r.joinExpiring()
	s.put("orders.new", 0, "done")
	s.reads(c, "done")
	r.disconnect()
	s.put("orders.new", 0, "a")
	s.put("orders.new", 1, "b")
	s.expireIn(0)
	s.expireIn(1)
	s.transfer(1)
	r.reconnect()
	s.reads(c, "a b")
}

// The expiry and the other settings are not those of the worker.
func TestRejoinAfterExpiryKeepsSettings(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	q := r.work(client.MaxDeliveries(2))
	s.is(s.work(client.MaxDeliveries(100), client.ExpireAfter(time.Hour)).Close(), nil)
	s.lags(q.Lag, 0) // the worker has been told
	r.disconnect()
	s.expireIn(0)
	s.expireIn(1)
	r.reconnect()
	s.hasMaxDeliveries("orders", 100)

	r.disconnect()
	s.is(s.work(client.MaxDeliveries(200)).Close(), nil)
	r.reconnect()
	s.hasMaxDeliveries("orders", 200)
}

func (s *shop) joinExpiring() *client.Consumer {
	s.t.Helper()
	return s.join(client.FromNext(), client.ExpireAfter(time.Hour))
}

func (s *shop) expireIn(partition uint32) {
	s.t.Helper()
	now := time.Now()
	Eventually(s.t, "the consumer has expired", func() bool {
		now = now.Add(time.Hour)
		_, a := s.leader("orders", partition)
		a.Expire(now)
		for _, n := range s.nodes { // in the catalog, it expires as a whole
			n.Definer.Sweep(now)
		}
		return len(a.States("billing")) == 0
	})
	s.tick()
}
