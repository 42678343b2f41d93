//go:build sim || faults

package consume_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// joinPartly joins only one partition of a stream, at the next record.
func (s *shop) joinPartly(stream string, partition uint32) {
	s.t.Helper()
	s.stream(stream)
	n, a := s.leader(stream, partition)
	q := &wire.Consume{Consumer: "billing", Config: Positions("*.new"), Start: wire.Start{From: wire.FromNext}}
	q.Config.Expire = time.Hour
	_, err := a.Configure(s.ctx, q, consume.Applicant{May: Operator(n).MayIndirectly})
	s.is(err, nil)
	s.tick()
}

func (s *shop) leader(stream string, partition uint32) (n *node.Node, a *consume.Partition) {
	s.t.Helper()
	Eventually(s.t, "the partition has a leader", func() bool {
		for _, n = range s.nodes {
			for _, p := range n.Replicas.Partitions.All() {
				if p.Stream().Name == stream && p.Number == partition && p.CheckLeads() == nil {
					a = consume.Of(p)
					return true
				}
			}
		}
		return false
	})
	return n, a
}

func (s *shop) tick() {
	then := time.Now()
	Eventually(s.t, "the next millisecond", func() bool { return time.Since(then) > time.Millisecond })
}

func (s *shop) stream(name string) *catalog.Stream {
	for _, n := range s.nodes {
		s.is(n.Catalog.Confirm(s.ctx), nil)
	}
	return s.nodes[0].Catalog.State().Stream(name)
}

// The first member has left before it reached partition 1, and the node that it did reach is gone.
func TestUnjoinedPartitionStartsAtTheFirstJoin(t *testing.T) {
	for name, start := range map[string]client.Start{"next": client.FromNext(), "last": client.FromLastN(1)} {
		t.Run(name, func(t *testing.T) {
			s := openShop(t)
			s.put("orders.new", 1, "old")
			s.joinPartly("orders", 0)
			StopNode(t, LeaderOf(t, s.nodes, s.stream("orders")))
			s.put("orders.new", 0, "a")
			s.put("orders.new", 1, "b c")
			c := s.join(start)
			s.lags(c.Lag, 3)
			s.reads(c, "a b c")
		})
	}
}

func TestUnjoinedStreamStartsAtTheFirstJoin(t *testing.T) {
	s := openShop(t)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds"}), nil)
	s.put("orders.new", 1, "old")
	s.joinPartly("refunds", 0)
	s.put("orders.new", 1, "a")
	c := s.join(client.FromNext())
	s.lags(c.Lag, 1)
	s.reads(c, "a")
}

func TestUnjoinedPartitionMovesNoStartOfAnUnjoinedStream(t *testing.T) {
	s := openShop(t)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds"}), nil)
	s.joinPartly("orders", 0)
	s.put("refunds.new", 0, "a")
	s.tick()
	s.joinPartly("orders", 1)
	c := s.join(client.FromNext())
	s.lags(c.Lag, 1)
	s.reads(c, "a")
}

// A consumer reads a later stream whole. That does not hold for a partition that it joins after that stream.
func TestUnjoinedPartitionIsNoLaterStream(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 1, "old")
	s.joinPartly("orders", 0)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds", Partitions: 2}), nil)
	s.put("refunds.new", 1, "a")
	s.joinPartly("refunds", 0)
	s.put("orders.new", 1, "b")
	c := s.join(client.FromNext())
	s.lags(c.Lag, 2)
	s.reads(c, "a b")
}

func TestUnjoinedPartitionFollowsASeek(t *testing.T) {
	s := openShop(t)
	s.joinPartly("orders", 0)
	s.put("orders.new", 1, "old")
	_, err := adminv1.NewConsumerServiceClient(Administer(t, s.nodes[0]).Conn).SeekConsumer(s.ctx,
		&adminv1.SeekConsumerRequest{Consumer: "billing", To: &adminv1.SeekConsumerRequest_Next{Next: true}})
	s.is(err, nil)
	s.tick()
	s.put("orders.new", 1, "a")
	s.reads(s.join(client.FromNext()), "a")
}

// The consumer has outlived its expiry, as it does while the cluster is stopped, or in a backup.
func TestUnjoinedPartitionStartsBeforeTheExpiry(t *testing.T) {
	var ahead atomic.Int64
	s := openShop(t, func(c *env.Config) { c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
	s.joinPartly("orders", 0)
	s.put("orders.new", 1, "a")
	ahead.Store(int64(2 * time.Hour))
	s.put("orders.new", 1, "b")
	c := s.join(client.FromNext(), client.ExpireAfter(time.Hour))
	s.lags(c.Lag, 2)
	s.reads(c, "a b")
}

func TestRemovalMakesNoUnjoinedStream(t *testing.T) {
	s := openShop(t)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds"}), nil)
	s.joinPartly("refunds", 0)
	s.joinPartly("orders", 0)
	s.put("orders.new", 0, "old")
	_, err := adminv1.NewConsumerServiceClient(Administer(t, s.nodes[0]).Conn).DeleteStreamConsumer(s.ctx,
		&adminv1.DeleteStreamConsumerRequest{Consumer: "billing", Stream: "orders"})
	s.is(err, nil)
	s.lags(s.join(client.FromNext()).Lag, 0)
}
