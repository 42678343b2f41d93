//go:build sim || faults

package consume_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func (s *shop) joinExpiring() *client.Consumer {
	s.t.Helper()
	return s.join(client.FromNext(), client.ExpireAfter(time.Hour))
}

// expirePartly has a member process a record and leave. The consumer then expires only in partition 0 of orders.
func (s *shop) expirePartly() {
	s.t.Helper()
	c := s.joinExpiring()
	s.tick()
	s.put("orders.new", 0, "done")
	s.reads(c, "done")
	s.is(c.Close(), nil)
	s.put("orders.new", 0, "a")
	s.expireIn(0)
}

func (s *shop) expireIn(partition uint32) {
	s.t.Helper()
	now := time.Now()
	Eventually(s.t, "the consumer has expired", func() bool {
		now = now.Add(time.Hour)
		_, a := s.leader("orders", partition)
		consume.Expire(a, now)
		for _, n := range s.nodes { // in the catalog, it expires as a whole
			n.Definer.Sweep(now)
		}
		return len(a.States("billing")) == 0
	})
	s.tick()
}

func TestPartlyExpiredConsumerContinues(t *testing.T) {
	s := openShop(t, BeforeUpgrade)
	s.expirePartly()
	c := s.joinExpiring()
	s.lags(c.Lag, 1)
	s.reads(c, "a")
}

// Only another stream still has the consumer, and its leaders are new.
func TestPartlyExpiredConsumerContinuesInAWholeStream(t *testing.T) {
	s := openShop(t, BeforeUpgrade)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds", Partitions: 2}), nil)
	s.put("orders.new", 0, "old")
	s.expirePartly()
	s.expireIn(1)
	s.forgetReach()
	c := s.joinExpiring()
	s.lags(c.Lag, 1)
	s.reads(c, "a")
}

func TestPartlyExpiredConsumerFollowsASeek(t *testing.T) {
	s, before := openShop(t, BeforeUpgrade), timestamppb.Now()
	s.expirePartly()
	_, err := adminv1.NewConsumerServiceClient(Administer(t, s.nodes[0]).Conn).SeekConsumer(s.ctx,
		&adminv1.SeekConsumerRequest{Consumer: "billing", To: &adminv1.SeekConsumerRequest_Time{Time: before}})
	s.is(err, nil)
	c := s.joinExpiring()
	s.lags(c.Lag, 2)
	s.reads(c, "a done")
}

// The first leader knows nothing of a seek at the second one. It could also be partitioned from that node.
func TestFormerLeaderForgetsExpiredConsumer(t *testing.T) {
	s, before := openShop(t, BeforeUpgrade), timestamppb.Now()
	s.expirePartly()
	first, _ := s.leader("orders", 0)
	second, group := s.nodes[(slices.Index(s.nodes, first)+1)%3], s.stream("orders").Partitions[0].Group
	s.is(first.Placer.TransferGroup(s.ctx, first.Replicas.Group(group), second.Self), nil)
	s.is(s.joinExpiring().Close(), nil)
	_, err := adminv1.NewConsumerServiceClient(Administer(t, second).Conn).SeekConsumer(s.ctx, &adminv1.SeekConsumerRequest{
		Consumer: "billing", Stream: "orders", Partition: new(uint32(0)), To: &adminv1.SeekConsumerRequest_Time{Time: before}})
	s.is(err, nil)
	s.expireIn(0)
	s.is(second.Placer.TransferGroup(s.ctx, second.Replicas.Group(group), first.Self), nil)
	c := s.joinExpiring()
	s.lags(c.Lag, 2)
	s.reads(c, "a done")
}

func TestPartlyExpiredConsumerIsToldOfLoss(t *testing.T) {
	s := openShop(t, BeforeUpgrade)
	s.expirePartly()
	st := s.stream("orders")
	n := LeaderOf(t, s.nodes, st)
	DeleteBelow(t, n, st.ID, 2)
	Eventually(t, "the records are deleted", func() bool { return ReplicaOn(t, n, st).Start() == 2 })
	s.put("orders.new", 0, "b")
	for _, err := range s.joinExpiring().All(s.ctx) {
		s.is(err, client.ErrOffsetRange)
		break
	}
}

// The partition that is joined last still remembers the earlier consumer.
func TestExpiredConsumerStartsAgain(t *testing.T) {
	var ahead atomic.Int64
	s := openShop(t, BeforeUpgrade, func(c *env.Config) { c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
	s.expirePartly()
	s.put("orders.new", 1, "old")
	s.expireIn(1)
	ahead.Store(int64(time.Hour))
	s.joinPartly("orders", 0)
	s.lags(s.joinExpiring().Lag, 0)
}
