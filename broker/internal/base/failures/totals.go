package failures

import (
	"maps"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	// mostNamed is how many series have the name of a consumer. Further consumers count as otherConsumers.
	mostNamed      = 300
	otherConsumers = "(other)"
	// namedLife is how long such a series stays without a failure.
	namedLife = time.Hour
)

// Labels are those of tidewire_failures_total.
type Labels struct{ Kind, Reason, Protocol, Consumer string }

// totals are the counters for the metrics. Book.mu guards them.
type totals struct {
	counters map[Labels]uint64
	named    map[Labels]time.Time // when each series with a consumer's name last rose
}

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
	l := Labels{c.Kind, c.Reason, c.Protocol, c.Consumer}
	switch _, known := t.named[l]; {
	case l.Consumer == "":
	case known || len(t.named) < mostNamed:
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
