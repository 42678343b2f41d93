package failures

import (
	"maps"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	// maxNamed is how many series may have a consumer's name as a label. Further consumers count as otherConsumers.
	maxNamed       = 300
	otherConsumers = "(other)"
	// namedLife is how long such a series stays without a failure.
	namedLife = time.Hour
)

// Labels are the labels of the metric tidewire_failures_total.
type Labels struct{ Kind, Reason, Protocol, Consumer string }

// totals are the counters for the metrics. Book.mu guards them.
type totals struct {
	counters map[Labels]uint64
	named    map[Labels]time.Time // when each series with a consumer's name last rose
}

// count adds to the counter of a cause. It ignores the kinds that have no metric.
func (t *totals) count(c *diagnose.Cause, count uint64, now time.Time) {
	switch c.Kind {
	case diagnose.AckLimit, diagnose.ClientReset, diagnose.ClientSlow, diagnose.Conflict, diagnose.Rewound,
		diagnose.JoinsAsNew, diagnose.Matched, diagnose.ReaderLags, diagnose.Unmatched, diagnose.ShortLived,
		diagnose.PartialScrape, diagnose.FullScrape:
		return
	}
	if t.counters == nil {
		t.counters = make(map[Labels]uint64)
		t.named = make(map[Labels]time.Time)
	}
	l := Labels{Kind: c.Kind, Reason: c.Reason, Protocol: c.Protocol, Consumer: c.Consumer}
	switch _, known := t.named[l]; {
	case l.Consumer == "":
	case known || len(t.named) < maxNamed:
		t.named[l] = now
	default:
		l.Consumer = otherConsumers
	}
	t.counters[l] += count
}

// Totals returns the counters for the metrics.
func (b *Book) Totals() map[Labels]uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	for l, last := range b.named {
		if time.Since(last) >= namedLife {
			delete(b.named, l)
			delete(b.counters, l)
		}
	}
	return maps.Clone(b.counters)
}
