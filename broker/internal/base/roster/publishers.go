package roster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	mostPublished  = 1024 // streams
	mostPublishers = 8    // of one stream
)

// Publishers remembers the busiest publishers of each stream, also after their connections have ended. The zero value
// is ready, and the methods are safe for concurrent use.
type Publishers struct {
	mu sync.Mutex                      // taken after Client.mu
	of map[string][]diagnose.Publisher // by the name of the stream
}

// creditLocked passes on what the client has published since the last call. A connection has one counter, so each of
// its streams gets all bytes.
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
	p := diagnose.Publisher{First: now, Last: now, Shared: targets > 1 || c.moreUses,
		Sender: c.visitor(),
		Rate:   float64(total-c.credited) / diagnose.PublisherWindow.Seconds()}
	for _, u := range c.uses {
		if u.Kind == Publish && u.Stream != "" {
			p.Stream, c.credited = u.Stream, total // only here: some front ends note the stream after the bytes
			c.roster.Publishers.add(&p)
		}
	}
}

// add adds to the entry of a client. A new client replaces the least busy one if there is no room.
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
	case len(all) == mostPublishers:
		all[least] = *p
	case ps.of == nil:
		ps.of = map[string][]diagnose.Publisher{p.Stream: {*p}}
	case all != nil || len(ps.of) < mostPublished:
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
	if len(ps.of) == mostPublished {
		maps.DeleteFunc(ps.of, func(stream string, _ []diagnose.Publisher) bool { return !needed[stream] })
	}
}
