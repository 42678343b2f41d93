//go:build sim

package consume_test

import (
	"strings"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

// fetches checks that a Fetch returns so many first deliveries, and that their acks count.
func (s *shop) fetches(q *client.Queue, n int, wait time.Duration, want int) {
	s.t.Helper()
	jobs, err := q.Fetch(s.ctx, n, wait)
	if s.is(err, nil); len(jobs) != want {
		s.t.Fatalf("Fetch(%d, %v) returns %d jobs, want %d", n, wait, len(jobs), want)
	}
	for _, d := range jobs {
		if d.Ack(); d.Deliveries != 1 {
			s.t.Errorf("job %s is at delivery %d", d.Value, d.Deliveries)
		}
	}
	s.is(q.Flush(s.ctx), nil)
}

var fetchModes = []client.QueueOption{client.OnDemand(), client.MaxInFlight(1000)}

func TestFetchKeepsItsJobs(t *testing.T) {
	s := openShop(t)
	for _, mode := range fetchModes {
		q := s.work(mode, client.AckWait(time.Second), client.MaxDeliveries(2))
		s.put("orders.new", 0, "a b c")
		s.put("orders.new", 1, "d e")
		s.fetches(q, 100, 5*time.Second, 5)
		s.is(q.Close(), nil)
	}
}

func TestFetchThroughAReconnect(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	for _, mode := range fetchModes {
		q := r.work(mode, client.MaxDeliveries(1))
		s.put("orders.new", 0, "a b c")
		time.AfterFunc(time.Second, func() { r.disconnect(); r.reconnect() })
		s.fetches(q, 4, 5*time.Second, 3)
		s.is(q.Close(), nil)
	}
}

func TestFetchWithoutWait(t *testing.T) {
	s := openShop(t)
	Grow(t, s.nodes[0], "orders", 20)
	for _, mode := range fetchModes {
		s.put("orders.new", 0, strings.Repeat(strings.Repeat("x", 1000)+" ", 100))
		s.put("orders.new", 1, "a")
		q, err := s.Queue(s.ctx, "billing", "*.new", mode)
		s.is(err, nil)
		s.fetches(q, 60, 0, 60)
		s.fetches(q, 60, 0, 41)
		s.lags(q.Lag, 0)
		began := time.Now()
		if s.fetches(q, 60, 0, 0); time.Since(began) > 50*time.Millisecond {
			t.Errorf("a Fetch of an empty queue takes %v", time.Since(began))
		}
		s.put("orders.new", 1, "b")
		s.fetches(q, 60, time.Nanosecond, 1)
		s.is(q.Close(), nil)
		_, err = q.Fetch(s.ctx, 1, 0)
		s.is(err, client.ErrSubscriptionClosed)
	}
}
