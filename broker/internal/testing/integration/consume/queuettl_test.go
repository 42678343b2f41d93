//go:build sim

package consume_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A job that expires before it is done is finished without a dead letter, and the next one of its key is given out.
func TestQueueFinishesExpiredJobs(t *testing.T) {
	for _, test := range []struct {
		name    string
		outcome wire.Outcome
		waits   bool // for the stream of dead letters
	}{{"retried", wire.OutcomeRetry, false}, {"rejected", wire.OutcomeReject, false}, {"waiting", wire.OutcomeReject, true}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var ahead atomic.Int64
			n := StartNode(t, t.TempDir(), func(c *env.Config) {
				c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			})
			jobs, dead := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"}), CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
			c, err := client.Connect(t.Context(), n.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			for _, ttl := range []time.Duration{time.Hour, 0} {
				if _, err := c.Publish(t.Context(), client.Message{Subject: "jobs.new", Key: []byte("k"), TTL: ttl}); err != nil {
					t.Fatal(err)
				}
			}
			config, st := queueOf("jobs.>"), wire.StreamInfo{ID: jobs.ID}
			config.DeadLetter = "dead.jobs"
			p := ConnectConsumer(t, n)
			corr := p.Consume(st, 0, "workers", "a", config)
			p.Delivered(corr, 1)
			letters := ReplicaOn(t, n, dead)
			if test.waits {
				Administer(t, n).Delete("dead")
				Eventually(t, "the stream takes no records", letters.Gone.Load)
			} else {
				ahead.Store(int64(2 * time.Hour))
			}
			p.Answer(corr, st, 0, 0, 1, test.outcome)
			p.Settled(1)
			ahead.Store(int64(2 * time.Hour))
			if got, _ := p.Delivered(corr, 1); got[0].Offset != 1 {
				t.Fatalf("the worker gets %+v", got)
			}
			p.Answer(corr, st, 0, 1, 2, wire.OutcomeDone)
			Eventually(t, "the queue has finished both jobs", func() bool {
				s, _ := consume.Of(ReplicaOn(t, n, jobs)).Stored("workers")
				return s.To == 2 && len(s.Open) == 0
			})
			if !test.waits && letters.High() > 0 {
				t.Error("there is a dead letter")
			}
		})
	}
}
