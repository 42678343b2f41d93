package quota

import (
	"math"
	"testing"
	"time"
)

// The nodes together take the rate of the limit, however the publishers are spread over them.
func TestStreamsShareLimit(t *testing.T) {
	const stream, limit, batch, seconds = 7, 1 << 20, 4 << 10, 30
	for name, tc := range map[string]struct{ wants, gets [3]float64 }{ // as parts of the limit
		"one hot partition":      {[3]float64{4, 0, 0}, [3]float64{1, 0, 0}},
		"all are busy":           {[3]float64{4, 4, 4}, [3]float64{1. / 3, 1. / 3, 1. / 3}},
		"a quiet one beside":     {[3]float64{4, 0.1, 0}, [3]float64{0.9, 0.1, 0}},
		"uneven below the limit": {[3]float64{0.7, 0.1, 0}, [3]float64{0.7, 0.1, 0}},
	} {
		var nodes [3]Streams
		var stored [3]float64
		var retry [3]time.Time
		began := time.Unix(1e9, 0)
		for ms := range seconds * 1000 {
			now := began.Add(time.Duration(ms) * time.Millisecond)
			for i := range nodes {
				for stored[i]+batch <= tc.wants[i]*limit*float64(ms)/1000 && !now.Before(retry[i]) {
					if retry[i] = now.Add(nodes[i].Delay(stream, limit, len(nodes), now)); retry[i].Equal(now) {
						nodes[i].Charge(stream, batch, now)
						stored[i] += batch
					}
				}
				if ms%200 == 0 {
					nodes[i].Share([]Demand{nodes[(i+1)%3].Demand(), nodes[(i+2)%3].Demand()}, now)
				}
			}
		}
		for i, want := range tc.gets {
			if got := stored[i] / seconds / limit; math.Abs(got-want) > 0.05 {
				t.Errorf("%s: node %d gets %.2f of the limit, want %.2f", name, i, got, want)
			}
		}
	}
}

// A node keeps a share while it owes or is used. Another limit begins without a debt.
func TestStreamsForget(t *testing.T) {
	var s Streams
	now, limited := time.Unix(1e9, 0), func(uint64) bool { return true }
	s.Delay(1, 1<<10, 1, now)
	s.Charge(1, 1<<20, now)
	if now = now.Add(2 * idleShare); !s.Keep(limited, now) || s.Delay(1, 1<<10, 1, now) == 0 {
		t.Error("a pause has ended the debt")
	}
	if s.Delay(1, 1<<20, 1, now) != 0 {
		t.Error("a higher limit has the debt of the lower one")
	}
	if !s.Keep(limited, now) || s.Keep(limited, now.Add(2*idleShare)) {
		t.Error("only an idle share ends")
	}
	if s.Delay(1, 1<<20, 1, now); s.Keep(func(uint64) bool { return false }, now) {
		t.Error("a share outlasts its limit")
	}
}
