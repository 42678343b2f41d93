package quota

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// simulate runs a client of one role at each node for 20 seconds, and returns how many records a second each has published after the first two.
// A client sends a batch of 100 records, and then rests for its pause. A negative pause means that it sends nothing.
func simulate(t *testing.T, rate uint64, pauses ...time.Duration) (rates []float64) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		books, sent := make([]Book, len(pauses)), make([]atomic.Int64, len(pauses))
		var running sync.WaitGroup
		for i := range books {
			books[i].Set([]auth.Quota{{Who: "team", Limits: auth.Amounts{auth.PublishRecords: rate}}},
				[]auth.Rule{{Effect: auth.Member, Who: "ann", Role: "staff"}, {Effect: auth.Member, Who: "staff", Role: "team"}}, len(books))
		}
		for i, pause := range pauses {
			running.Go(func() {
				for m := books[i].Meter("ann"); pause >= 0 && ctx.Err() == nil && m.Await(ctx, Store, nil) == nil; <-time.After(pause) {
					m.Charge(Store, 100, 1000)
					sent[i].Add(100)
				}
			})
			running.Go(func() {
				for <-time.After(time.Duration(i) * 70 * time.Millisecond); ctx.Err() == nil; <-time.After(200 * time.Millisecond) {
					var others []Report
					for j := range books {
						if j != i {
							others = append(others, books[j].Report(books[j].Tabs()[0], time.Now()))
						}
					}
					books[i].Tabs()[0].Share(others, 0, time.Now())
				}
			})
		}
		<-time.After(2 * time.Second)
		for i := range sent {
			sent[i].Store(0)
		}
		<-time.After(18 * time.Second)
		for i := range sent {
			rates = append(rates, float64(sent[i].Load())/18)
		}
		cancel()
		running.Wait()
	})
	return rates
}

func TestNodesShareARate(t *testing.T) {
	const idle, flood, slow = -1, time.Microsecond, 100 * time.Millisecond // slow is 1,000 records a second
	for name, c := range map[string]struct {
		pauses []time.Duration
		want   []float64
	}{
		"one node alone":                {[]time.Duration{flood}, []float64{9000}},
		"one of three gets all":         {[]time.Duration{flood, idle, idle}, []float64{9000, 0, 0}},
		"three get a third each":        {[]time.Duration{flood, flood, flood}, []float64{3000, 3000, 3000}},
		"a modest one is not held back": {[]time.Duration{flood, slow, flood}, []float64{4000, 1000, 4000}},
		"all are below the rate":        {[]time.Duration{slow, slow, slow}, []float64{1000, 1000, 1000}},
	} {
		t.Run(name, func(t *testing.T) {
			for i, got := range simulate(t, 9000, c.pauses...) {
				if math.Abs(got-c.want[i]) > 0.05*c.want[i] {
					t.Errorf("node %d publishes %.0f records a second, want %.0f", i+1, got, c.want[i])
				}
			}
		})
	}
}

func TestNoQuotaCostsNoMemory(t *testing.T) {
	m := new(Book).Meter("ann")
	if n := testing.AllocsPerRun(100, func() {
		if m.Delay(Store) != 0 || m.MayStore() != nil {
			t.Error("a client without a quota is held back")
		}
		m.Charge(Store, 1, 100)
	}); n != 0 {
		t.Errorf("%v allocations for a batch", n)
	}
}

func TestLateRefundGivesNoRoom(t *testing.T) {
	var b Book
	b.Set([]auth.Quota{{Who: "shop", Limits: auth.Amounts{auth.StoredBytes: 1000}}}, nil, 1)
	b.Tabs()[0].Share(nil, 900, time.Now())
	m := b.Meter("shop")
	m.Charge(Store, -1, -1e6)
	if m.Charge(Store, 1, 100); m.Delay(Store) == 0 {
		t.Error("the client may store more than its quota")
	}
}
