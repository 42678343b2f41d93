//go:build sim || faults

package consume_test

import (
	"context"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// processOffline has a member lose its network while it processes two records.
func (r *remote) processOffline() *client.Consumer {
	c := r.join()
	r.put("orders.new", 0, "a b")
	ctx, stop := context.WithCancel(r.ctx)
	defer stop()
	r.is(c.EachBatch(ctx, 2, time.Hour, func([]client.Record) error { r.disconnect(); stop(); return nil }), context.Canceled)
	return c
}

func TestCloseCommitsAfterAReconnect(t *testing.T) {
	s := openShop(t)
	r := s.remote(client.WithCloseTimeout(time.Minute))
	c := r.processOffline()
	r.reconnect()
	s.is(c.Close(), nil)
	s.lags(s.join().Lag, 0)
}

func TestCloseReportsUnsentCommits(t *testing.T) {
	s := openShop(t)
	r := s.remote(client.WithCloseTimeout(100 * time.Millisecond))
	c := r.processOffline()
	s.is(r.Close(), client.ErrUnknownOutcome)
	s.is(c.Close(), client.ErrUnknownOutcome)
}

func TestCloseReportsCommitsOfALostPartition(t *testing.T) {
	s := openShop(t)
	r := s.remote()
	c := r.processOffline()
	s.owns(s.join(), 2)
	r.reconnect()
	s.is(c.Close(), client.ErrUnknownOutcome)
}

func TestCloseReportsLostAnswers(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a")
	lose := func(answer func(client.Delivery)) (*remote, *client.Queue) {
		r := s.remote(client.WithCloseTimeout(time.Minute))
		q := r.work(client.OnDemand())
		job := fetchJobs(t, q, 1)[0]
		r.disconnect()
		answer(job)
		r.reconnect()
		return r, q
	}
	_, q := lose(client.Delivery.Ack)
	s.is(q.Close(), client.ErrUnknownOutcome)
	r, _ := lose(func(d client.Delivery) { d.Reject("bad") })
	s.is(r.Close(), client.ErrUnknownOutcome)
	_, q = lose(func(d client.Delivery) { d.Nak(time.Hour) })
	s.is(q.Flush(s.ctx), client.ErrNotHeld)
	s.is(q.Close(), nil)

	_, q = lose(client.Delivery.Ack) // and another worker does the job again
	s.lags(q.Lag, 1)
	other := s.work()
	fetchJobs(t, other, 1)[0].Ack()
	s.is(other.Close(), nil)
	s.is(q.Close(), nil)
}

// An earlier job holds the committed offset back, so only the answer to the repeated ack confirms it.
func TestCloseAfterARepeatedAck(t *testing.T) {
	s := openShop(t)
	s.put("orders.new", 0, "a b c")
	q := s.work(client.OnDemand())
	jobs := fetchJobs(t, q, 2)
	jobs[0].Nak(time.Hour)
	s.is(q.Flush(s.ctx), nil)
	s.transfer(0)
	_, err := q.Lag(s.ctx)
	s.is(err, nil)
	jobs[1].Ack()
	fetchJobs(t, q, 1)[0].Ack()
	s.is(q.Close(), nil)
}
