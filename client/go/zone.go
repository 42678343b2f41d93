package client

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// WithZone names the zone in which the client runs, as the setting node.zone does for a node. Subscribe and Fetch then
// read from a follower in that zone, or from the leader if it is the zone's only replica. They use other zones while no
// replica in this one can serve them. By default, and with an empty name, reads go to the followers in turn.
//
// Publishes, consumer groups and queues always go to the leader.
func WithZone(zone string) Option { return func(c *config) { c.zone = zone } }

// WithLocalReads works like WithZone, for a client that runs beside a node. Its zone is only the node that answers Connect.
func WithLocalReads() Option { return func(c *config) { c.localReads = true } }

// zonePause is the shortest time between two attempts of a subscription to return to the client's zone.
const zonePause = 10 * time.Second

// inZone reports whether the client has a zone, and the node is in it.
func (t *topology) inZone(node uint64) bool {
	if t.c.cfg.localReads {
		return node == t.firstNode.Load()
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.c.cfg.zone != "" && t.zones[node] == t.c.cfg.zone
}

// sortForReading moves the nodes in the client's zone to the front, then sick nodes and those that it avoids to the end.
func (c *Client) sortForReading(nodes []uint64) {
	distance := func(node uint64) int {
		if sick, _ := c.healthOf(node); sick {
			return 2
		}
		if c.topology.inZone(node) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(nodes, func(a, b uint64) int { return distance(a) - distance(b) })
	c.sortAvoidedLast(nodes)
}

// outsideZone reports whether the session reads in another zone than it should.
func (rs *readSession) outsideZone() bool {
	c := rs.s.c
	prefersZone := c.cfg.zone != "" || c.cfg.localReads
	return prefersZone && !rs.s.atLeader && !c.topology.inZone(rs.cn.welcome.Node)
}

// returnToZoneLocked subscribes again if a node in the client's zone can serve a partition of the session.
func (rs *readSession) returnToZoneLocked() {
	s := rs.s
	c := rs.s.c
	if time.Since(s.askedZone) < zonePause {
		return // a later record calls this again
	}
	s.askedZone = time.Now()
	c.spawn(func() {
		places := s.places()
		for key := range places {
			if rs.partitions != nil && !rs.partitions[key] {
				delete(places, key)
			}
		}
		nodes := c.rankNodes(places)
		if len(nodes) == 0 || !c.topology.inZone(nodes[0]) {
			return
		}
		top, err := c.metadataOf(c.ctx, nodes[0], wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
		s.mu.Lock()
		defer s.mu.Unlock()
		if err == nil && !outOfDate(top) && rs.live {
			s.reopenLocked(0)
		}
	})
}
