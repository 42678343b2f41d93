package roster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	maxStreams    = 1024 // how many streams Publishers remembers
	maxPublishers = 8    // how many publishers it remembers for each
)

// Publishers remembers the busiest publishers of each stream, also after their connections have ended. The zero value
// is ready, and the methods are safe for concurrent use.
type Publishers struct {
	mu sync.Mutex                      // taken after Client.mu
	of map[string][]diagnose.Publisher // by the name of the stream
}

// creditLocked adds what the client has published since the last call to the roster's Publishers. A connection has only
// one counter, so each stream to which it publishes gets all the bytes.
func (c *Client) creditLocked(now time.Time) {
	total := c.published.bytes.Load()
	if total == c.credited {
		return
	}
	targets := 0
	for _, u := range c.uses {
		if u.Kind == Publish {
			targets++
		}
	}
	p := diagnose.Publisher{
		First:  now,
		Last:   now,
		Shared: targets > 1 || c.moreUses,
		Sender: c.visitor(),
		Rate:   float64(total-c.credited) / diagnose.PublisherWindow.Seconds(),
	}
	for _, u := range c.uses {
		if u.Kind == Publish && u.Stream != "" {
			p.Stream = u.Stream
			c.credited = total // only once a stream is known: some front ends report the stream after the bytes
			c.roster.Publishers.add(&p)
		}
	}
}

// add adds the rate of p to the entry of its client. A new client replaces the least busy one if there is no room.
func (ps *Publishers) add(p *diagnose.Publisher) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	all := ps.of[p.Stream]
	least := 0
	for i := range all {
		old := &all[i]
		if old.Sender == p.Sender {
			old.Rate = old.RateAt(p.Last) + p.Rate
			old.Last = p.Last
			old.Shared = p.Shared
			return
		}
		if old.RateAt(p.Last) < all[least].RateAt(p.Last) {
			least = i
		}
	}
	switch {
	case len(all) == maxPublishers:
		all[least] = *p
	case ps.of == nil:
		ps.of = map[string][]diagnose.Publisher{p.Stream: {*p}}
	case all != nil || len(ps.of) < maxStreams:
		ps.of[p.Stream] = append(all, *p)
	}
}

// Of returns the publishers of a stream.
func (ps *Publishers) Of(stream string) []diagnose.Publisher {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Clone(ps.of[stream])
}

// MakeRoom forgets the streams that are not needed, if there is no room for another one.
func (ps *Publishers) MakeRoom(needed map[string]bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if len(ps.of) == maxStreams {
		maps.DeleteFunc(ps.of, func(stream string, _ []diagnose.Publisher) bool { return !needed[stream] })
	}
}
