//go:build sim || faults

package consume_test

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestPauseOfGroupLasts(t *testing.T) {
	s := openShop(t)
	c := s.join()
	s.put("orders.new", 0, "a b")
	s.reads(c, "a")
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	s.owns(c, 0)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "orders", Partitions: 3}), nil)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds"}), nil)
	s.put("orders.new", 2, "c")
	s.put("refunds.new", 0, "d")
	s.is(c.Close(), nil)
	c = s.join()
	a, st := Administer(t, s.nodes[0]), s.nodes[0].Catalog.State().Stream("orders")
	_, err := adminv1.NewConsumerServiceClient(a.Conn).SeekConsumer(s.ctx,
		&adminv1.SeekConsumerRequest{Consumer: "billing", To: &adminv1.SeekConsumerRequest_First{First: true}})
	s.is(err, nil)
	s.savesPause(st, wire.PausedUntilResumed)
	StopNode(t, LeaderOf(t, s.nodes, st))
	s.lags(c.Lag, 4)
	s.readsNothing(c)
	s.is(s.admin.ResumeConsumer(s.ctx, "billing"), nil)
	s.reads(c, "a b c d")
}

// savesPause checks what a backup gets.
func (s *shop) savesPause(st *catalog.Stream, want int64) {
	s.t.Helper()
	page, err := s.nodes[0].Consumers.Save(s.ctx, st, 0, "")
	s.is(err, nil)
	if copied, err := saved.Decode(page.Consumers[0].Data); err != nil || copied.PausedUntil != want {
		s.t.Fatalf("a backup has %+v, %v", copied, err)
	}
}

// The pause also covers a partition that no worker has joined yet.
func TestPauseOfQueueEnds(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a")
	st := s.nodes[0].Catalog.State().Stream("orders")
	PutConsumer(t, LeaderOf(t, s.nodes, st), st.ID, "workers", queueOf("orders.new"))
	s.is(s.admin.PauseConsumer(s.ctx, "workers"), nil)
	s.put("orders.new", 1, "b")
	q, err := s.Queue(s.ctx, "workers", "orders.new", client.JoinAll())
	s.is(err, nil)
	if got, err := q.Fetch(s.ctx, 1, 300*time.Millisecond); len(got) > 0 || err != nil {
		t.Fatal(got, err)
	}
	s.is(s.admin.PauseConsumerFor(s.ctx, "workers", 0), client.ErrMalformed)
	s.is(s.admin.PauseConsumerFor(s.ctx, "workers", 200*time.Millisecond), nil)
	fetchJobs(t, q, 2)
	s.savesPause(st, 0)
}

// If the client took a local consumer for unknown, it would not retry. The pause would stay, or a consumer that seems deleted.
func TestCallsAreRetriableWhileAllPartitionsAreDown(t *testing.T) {
	s := openShop(t)
	st := s.stream("orders")
	putRedriveQueue(t, LeaderOf(t, s.nodes, st), st, 0, "orders.dead", 0)
	s.is(s.admin.ResumeConsumer(s.ctx, "other"), admin.ErrUnknownConsumer)
	for _, n := range s.nodes {
		for _, p := range n.Replicas.Partitions.All() {
			p.Raft.Close()
		}
	}
	a := Administer(t, s.nodes[0])
	_, err := adminv1.NewConsumerAdminServiceClient(a.Conn).ResumeConsumer(s.ctx, &adminv1.ResumeConsumerRequest{Consumer: redriveQueue})
	a.Refused(err, codes.Unavailable, "NOT_LEADER")
	_, err = adminv1.NewConsumerAdminServiceClient(a.Conn).ResumeConsumer(s.ctx, &adminv1.ResumeConsumerRequest{Consumer: redriveQueue, Stream: "other"})
	a.Refused(err, codes.NotFound, "UNKNOWN_CONSUMER")
	api := adminv1.NewConsumerServiceClient(a.Conn)
	_, err = api.GetConsumer(s.ctx, &adminv1.GetConsumerRequest{Consumer: redriveQueue})
	a.Refused(err, codes.Unavailable, "NOT_LEADER")
	_, err = api.DeleteConsumer(s.ctx, &adminv1.DeleteConsumerRequest{Consumer: redriveQueue})
	a.Refused(err, codes.Unavailable, "NOT_LEADER")
}

// A leader can fail between the search for a consumer and its change.
func TestChangeIsRetriableIfANodeIsGone(t *testing.T) {
	s := openShop(t)
	StopNode(t, s.nodes[2])
	Eventually(t, "the change fails with a retriable NOT_LEADER", func() bool {
		_, err := s.nodes[0].Consumers.ChangeConsumer(s.ctx, api.ConsumerChange{Name: "billing", Check: true})
		e, ok := errors.AsType[*wire.Error](err)
		return ok && e.Code == wire.CodeNotLeader && e.Bits&wire.ErrorRetriable != 0
	})
}

func TestKafkaGroupIsNotPaused(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a")
	st := s.nodes[0].Catalog.State().Stream("orders")
	s.is(commitAs(t, LeaderOf(t, s.nodes, st), st, "billing", "1", 0, isCurrent), nil)
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), client.ErrUnsupported)
	s.is(s.admin.UpdateConsumer(s.ctx, admin.Consumer{Name: "billing", ExpireAfter: time.Hour}), client.ErrConsumerExists)
}

func TestFormerKafkaGroupIsPaused(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a")
	st := s.nodes[0].Catalog.State().Stream("orders")
	s.is(commitAs(t, LeaderOf(t, s.nodes, st), st, "billing", "1", 0, isCurrent), nil)
	info, err := s.admin.ConsumerInfo(s.ctx, "billing")
	s.is(err, nil)
	c, err := s.Consumer(s.ctx, "billing", info.Filters[0], client.MoreFilters(info.Filters...))
	s.is(err, nil)
	s.owns(c, 2)
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	s.owns(c, 0)
	s.is(c.Close(), nil)
	s.is(s.admin.PauseConsumerFor(s.ctx, "billing", time.Hour), nil)
}

// Otherwise why would call the consumer stuck right after a resume.
func TestPauseIsNoIdleTime(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a")
	c := s.join()
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	s.owns(c, 0)
	st := s.nodes[0].Catalog.State().Stream("orders")
	leader := LeaderOf(t, s.nodes, st)
	consume.Of(ReplicaOn(t, leader, st)).SamplePace(time.Now())
	s.readsNothing(c)
	found, _ := leader.Consumers.Consumers(s.ctx, "billing")
	for _, state := range found {
		if state.Idle+state.PositionIdle > 0 {
			t.Errorf("idle for %v in partition %d", state.Idle, state.Partition)
		}
	}
}
