package quota

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// Report is what the clients of one quota use at one node.
type Report struct {
	Used    auth.Amounts `json:"used"`              // rates, connections and subscriptions
	Hungry  []auth.Limit `json:"hungry,omitempty"`  // the rates of which the clients want more
	Reached []auth.Limit `json:"reached,omitempty"` // the limits that have throttled or refused a client within reachedFor
	Recent  []auth.Limit `json:"-"`                 // the limits that have done so within recentFor
	Hits    auth.Amounts `json:"-"`                 // how often each has, since the node knows the quota
	Stored  uint64       `json:"-"`                 // bytes in the cluster
}

// How long a limit stays in Report.Reached and in Report.Recent after it was hit.
const (
	reachedFor = time.Minute
	recentFor  = 10 * time.Second
)

// Report returns what the clients of a quota use at this node.
func (b *Book) Report(t *Tab, now time.Time) (r Report) {
	b.mu.Lock()
	for _, l := range []auth.Limit{auth.Connections, auth.Subscriptions} {
		r.Used[l] = b.openLocked(t, l)
	}
	b.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Hits = t.hits
	r.Stored = t.stored
	for i, most := range t.Terms().Limits {
		l := auth.Limit(i)
		if most > 0 && now.Sub(t.hitAt[l]) < reachedFor {
			r.Reached = append(r.Reached, l)
			if now.Sub(t.hitAt[l]) < recentFor {
				r.Recent = append(r.Recent, l)
			}
		}
		if l < rates {
			r.Used[l] = uint64(t.buckets[l].recent + 0.5)
			if most > 0 && t.buckets[l].hungry {
				r.Hungry = append(r.Hungry, l)
			}
		}
	}
	return r
}

// Share sets this node's shares, from the reports of the other nodes and the bytes that the quota's streams have.
func (t *Tab) Share(others []Report, stored uint64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	limits := &t.Terms().Limits
	nodes := float64(len(others) + 1)
	for l := range rates {
		rate := float64(limits[l])
		wants := make([]float64, len(others))
		for i := range others {
			wants[i] = float64(others[i].Used[l])
			if slices.Contains(others[i].Hungry, l) {
				wants[i] = rate
			}
		}
		t.buckets[l].divide(rate, wants, now)
	}
	// The nodes take only half of what is left, because stored lacks the records that are on their way to the logs.
	most := limits[auth.StoredBytes]
	t.stored = stored
	t.room = float64(most-min(stored, most)) / nodes / 2
	t.granted = t.room
}
