package roster

import (
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/timeline"
)

const (
	// A client counts as arrived when it has stayed for minStay, and as gone when it has been away for minAbsence.
	// So neither a single command nor a reconnect is an event.
	minStay    = 10 * time.Second
	minAbsence = 15 * time.Second

	maxVisitors = 4096
	maxNews     = 20 // how many visits one sample reports; the others wait for the next
)

// Visitors detects which clients arrive and leave, for the timeline. All connections with the same name, user and host
// are one client, and only clients that publish or read count. The zero value is ready, and the methods are safe for
// concurrent use.
type Visitors struct {
	mu   sync.Mutex // taken after Client.mu
	all  map[timeline.Client]*visitor
	news []Visit
}

// visitor is the state of one such client.
type visitor struct {
	first, last time.Time // when it was first and last seen
	uses        []Use
	announced   bool // its arrival was reported
}

// Visit says that a client has come or left.
type Visit struct {
	Client timeline.Client
	Left   bool
	Time   time.Time
	Uses   []Use
}

// updateVisitorLocked records that the connection exists now. closing says that it is being closed.
func (c *Client) updateVisitorLocked(now time.Time, closing bool) {
	if len(c.uses) == 0 {
		return
	}
	vs := &c.roster.Visitors
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v := vs.all[c.timelineKey()]
	if v == nil {
		full := len(vs.all) >= maxVisitors
		halfFull := len(vs.all) >= maxVisitors/2
		if full || (closing && halfFull) { // short connections leave room for lasting ones
			return
		}
		if vs.all == nil {
			vs.all = make(map[timeline.Client]*visitor)
		}
		v = &visitor{first: c.since}
		if now.Sub(c.since) > minStay { // it was idle, or there was no room
			v.first = now.Add(-minRateWindow / 2)
		}
		vs.all[c.timelineKey()] = v
	}
	v.last = now
	for _, u := range c.uses {
		if len(v.uses) < maxUses && !slices.Contains(v.uses, u) {
			v.uses = append(v.uses, u)
		}
	}
}

// review adds the arrivals and departures to vs.news. The caller has called updateVisitorLocked for all connections.
func (vs *Visitors) review(now time.Time) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for client, v := range vs.all {
		left := now.Sub(v.last) >= minAbsence
		room := len(vs.news) < maxNews
		switch {
		case left && !v.announced:
			delete(vs.all, client)
		case left && room:
			vs.news = append(vs.news, Visit{Client: client, Left: true, Time: v.last, Uses: v.uses})
			delete(vs.all, client)
		case !v.announced && v.last.Sub(v.first) >= minStay && room:
			v.announced = true
			vs.news = append(vs.news, Visit{Client: client, Time: v.first, Uses: slices.Clone(v.uses)})
		}
	}
}

// News returns the visits since the last call.
func (vs *Visitors) News() (news []Visit) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	news = vs.news
	vs.news = nil
	return news
}

// timelineKey returns what identifies the client across its connections.
func (c *Client) timelineKey() timeline.Client {
	return timeline.Client{Door: c.protocol, Name: c.name, User: c.identity.Name, Host: c.identity.Remote.Addr().String()}
}
