//go:build sim

package consume_test

import (
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// inBatch returns a member that has a record of each partition, and has committed none.
func (s *shop) inBatch(rebalance time.Duration) *client.Consumer {
	c := s.join(client.ManualCommit(), client.SessionTime(3*time.Second), client.RebalanceTimeout(rebalance))
	for p := range uint32(2) {
		s.put("orders.new", p, "a")
		for _, err := range c.All(s.ctx) {
			s.is(err, nil)
			break
		}
	}
	return c
}

func TestPauseKeepsLongBatch(t *testing.T) {
	for name, meanwhile := range map[string]func(*shop){
		"paused":         func(*shop) {},
		"resumed":        func(s *shop) { s.is(s.admin.ResumeConsumer(s.ctx, "billing"), nil) },
		"another member": func(s *shop) { s.join() },
		"new leader": func(s *shop) {
			StopNode(s.t, LeaderOf(s.t, s.nodes, s.nodes[0].Catalog.State().Stream("orders")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := openShop(t)
			c := s.inBatch(2 * time.Second)
			s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
			meanwhile(s)
			time.Sleep(6 * time.Second)
			s.is(c.CommitAll(s.ctx), nil)
			s.lags(c.Lag, 0)
		})
	}
}

// The application commits only after it has got more records.
func TestResumeContinuesOpenBatch(t *testing.T) {
	s := openShop(t)
	c := s.inBatch(2 * time.Second)
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	s.put("orders.new", 0, "b")
	s.put("orders.new", 1, "c")
	s.is(s.admin.ResumeConsumer(s.ctx, "billing"), nil)
	s.reads(c, "b c")
}

func TestRebalanceOutlastsALeaderChange(t *testing.T) {
	s := openShop(t)
	c := s.inBatch(time.Minute)
	other := s.join()
	time.Sleep(time.Second)
	s.transfer(0)
	s.transfer(1)
	time.Sleep(6 * time.Second)
	s.readsNothing(other)
	s.is(c.CommitAll(s.ctx), nil)
	s.owns(other, 1)
}

func TestRebalanceTimeout(t *testing.T) {
	for timeout, want := range map[time.Duration]error{0: client.ErrNotHeld, 8 * time.Second: nil, time.Second: client.ErrNotHeld} {
		t.Run(timeout.String(), func(t *testing.T) {
			s := openShop(t)
			c := s.inBatch(timeout)
			other := s.join()
			time.Sleep(6 * time.Second)
			s.is(c.CommitAll(s.ctx), want)
			s.owns(other, 1)
		})
	}
}

func TestPauseKeepsLongBatchOfOldClient(t *testing.T) {
	s := openShop(t)
	var st *catalog.Stream
	Eventually(t, "the stream", func() bool { st = s.nodes[0].Catalog.State().Stream("orders"); return st != nil })
	s.put("orders.new", 0, "a")
	info, old := wire.StreamInfo{ID: st.ID}, ConnectConsumer(t, LeaderOf(t, s.nodes, st))
	corr := old.Consume(info, 0, "billing", "a", Positions("*.new"))
	old.Reads(corr, 1)
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), nil)
	for range 5 {
		time.Sleep(3 * time.Second)
		old.Send(wire.Credit{Bytes: 1}.AppendTo(nil, corr)) // a sign of life
	}
	old.Answer(corr, info, 0, 0, 1, wire.OutcomeDone)
	old.Settled(1)
}
