package roster

import (
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/timeline"
)

const (
	// A client has come when it has stayed for leastStay, and has left when it has been away for leastAbsence. So neither a
	// single command nor a reconnect is an event.
	leastStay, leastAbsence = 10 * time.Second, 15 * time.Second

	mostVisitors = 4096
	mostNews     = 20 // from one sample; the others wait for the next
)

// Visitors finds out which clients come and leave. All connections with the same name, user and host are one client, and
// only those count that publish or read. The zero value is ready, and the methods are safe for concurrent use.
type Visitors struct {
	mu   sync.Mutex // taken after Client.mu
	all  map[timeline.Client]*visitor
	news []Visit
}

type visitor struct {
	first, last time.Time
	uses        []Use
	announced   bool
}

// Visit says that a client has come or left.
type Visit struct {
	Client timeline.Client
	Left   bool
	Time   time.Time
	Uses   []Use
}

// seeLocked notes that a connection exists at a time. ends says that it ends then.
func (c *Client) seeLocked(now time.Time, ends bool) {
	if len(c.uses) == 0 {
		return
	}
	vs := &c.roster.Visitors
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v := vs.all[c.visitor()]
	if v == nil {
		if len(vs.all) >= mostVisitors || ends && len(vs.all) >= mostVisitors/2 { // short connections leave room for lasting ones
			return
		}
		if vs.all == nil {
			vs.all = make(map[timeline.Client]*visitor)
		}
		v = &visitor{first: c.since}
		if now.Sub(c.since) > leastStay { // it was idle, or there was no room
			v.first = now.Add(-shortestRate / 2)
		}
		vs.all[c.visitor()] = v
	}
	v.last = now
	for _, u := range c.uses {
		if len(v.uses) < mostUses && !slices.Contains(v.uses, u) {
			v.uses = append(v.uses, u)
		}
	}
}

// review finds the news, after all connections were seen.
func (vs *Visitors) review(now time.Time) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for client, v := range vs.all {
		left, room := now.Sub(v.last) >= leastAbsence, len(vs.news) < mostNews
		switch {
		case left && !v.announced:
			delete(vs.all, client)
		case left && room:
			vs.news = append(vs.news, Visit{client, true, v.last, v.uses})
			delete(vs.all, client)
		case !v.announced && v.last.Sub(v.first) >= leastStay && room:
			v.announced = true
			vs.news = append(vs.news, Visit{client, false, v.first, slices.Clone(v.uses)})
		}
	}
}

// News takes the visits since the last call.
func (vs *Visitors) News() (news []Visit) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	news, vs.news = vs.news, nil
	return news
}

func (c *Client) visitor() timeline.Client {
	return timeline.Client{Door: c.protocol, Name: c.name, User: c.identity.Name, Host: c.identity.Remote.Addr().String()}
}
