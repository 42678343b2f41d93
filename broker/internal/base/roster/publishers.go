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
	mu       sync.Mutex // taken after Client.mu
	byStream map[string][]diagnose.Publisher
}

// updatePublishersLocked adds what the client has published since the last call to the roster's Publishers. A
// connection has only one counter, so each stream to which it publishes (see Client.uses) gets all the bytes.
//
// A publisher's rate is a moving average that decays exponentially (see diagnose.Publisher.RateAt). So new bytes add
// bytes/PublisherWindow to it, however long ago the last call was.
func (c *Client) updatePublishersLocked(now time.Time) {
	total := c.published.bytes.Load()
	if total == c.attributedBytes {
		return
	}
	publishUses := 0
	for _, u := range c.uses {
		if u.Kind == Publish {
			publishUses++
		}
	}
	p := diagnose.Publisher{
		First:  now,
		Last:   now,
		Shared: publishUses > 1 || c.usesTruncated,
		Sender: c.timelineKey(),
		Rate:   float64(total-c.attributedBytes) / diagnose.PublisherWindow.Seconds(),
	}
	for _, u := range c.uses {
		if u.Kind == Publish && u.Stream != "" {
			p.Stream = u.Stream
			c.attributedBytes = total // only once a stream is known: some front ends report the stream after the bytes
			c.roster.Publishers.add(&p)
		}
	}
}

// add adds the rate of p to the entry of its client. A new client replaces the least busy one if there is no room.
func (ps *Publishers) add(p *diagnose.Publisher) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	all := ps.byStream[p.Stream]
	leastBusy := 0
	for i := range all {
		old := &all[i]
		if old.Sender == p.Sender {
			old.Rate = old.RateAt(p.Last) + p.Rate
			old.Last = p.Last
			old.Shared = p.Shared
			return
		}
		if old.RateAt(p.Last) < all[leastBusy].RateAt(p.Last) {
			leastBusy = i
		}
	}
	if len(all) == maxPublishers {
		all[leastBusy] = *p
		return
	}
	if all == nil && len(ps.byStream) >= maxStreams {
		return // no room for another stream, until MakeRoom is called
	}
	if ps.byStream == nil {
		ps.byStream = make(map[string][]diagnose.Publisher)
	}
	ps.byStream[p.Stream] = append(all, *p)
}

// Of returns the publishers of a stream.
func (ps *Publishers) Of(stream string) []diagnose.Publisher {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Clone(ps.byStream[stream])
}

// MakeRoom forgets the streams that are not needed, if there is no room for another one.
func (ps *Publishers) MakeRoom(needed map[string]bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if len(ps.byStream) == maxStreams {
		maps.DeleteFunc(ps.byStream, func(stream string, _ []diagnose.Publisher) bool { return !needed[stream] })
	}
}
