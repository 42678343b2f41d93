package coordinator

import (
	"cmp"
	"errors"
	"time"
)

// returnTime is how long a rebalance waits for a restored member to find the new coordinator, or a quarter of its
// session timeout if that is longer. It covers two heartbeats at the usual interval. The wait is short, because the
// member may have stopped together with the old coordinator.
const returnTime = 7 * time.Second

// Saved is what the next coordinator needs to continue a generation. The catalog stores it as JSON, so the names of
// its fields and of those below it are part of the data format.
type Saved struct {
	Stable           bool // otherwise the members have to join again
	Generation       int32
	Protocol, Leader string
	Members          []SavedMember
}

// SavedMember is a member with its latest request.
type SavedMember struct {
	JoinRequest
	Assignment []byte
}

// Save returns the state of each group with this name that has members.
func (c *Coordinator) Save(name string) (all []Saved) {
	for _, key := range c.Keys(name) {
		g := c.groups[key]
		s := Saved{Stable: g.state == Stable, Generation: g.generation, Protocol: g.protocol}
		for _, m := range g.members {
			one := SavedMember{JoinRequest: m.request, Assignment: m.assignment}
			one.Group = ""
			one.Member = m.id
			if m == g.leader {
				s.Leader = m.id
			}
			s.Members = append(s.Members, one)
		}
		all = append(all, s)
	}
	return all
}

// Restore adds a group that Save has returned. The sessions of its members begin again. After an error, the coordinator
// does not have the group.
func (c *Coordinator) Restore(now time.Time, name string, s *Saved) error {
	g := c.open(c.NewKey(name))
	err := c.restore(now, g, s)
	if err != nil {
		c.forget(g, nil)
	}
	return err
}

var errInvalidSaved = errors.New("coordinator: the saved group has no members, or their ids are not unique")

// restore fills the empty group g from s.
func (c *Coordinator) restore(now time.Time, g *group, s *Saved) error {
	assignments := make(map[string][]byte)
	for _, one := range s.Members {
		m := &member{id: one.Member, request: one.JoinRequest, heard: now, missing: true, synced: true}
		if m.id == "" || g.byID[m.id] != nil || g.static[one.Instance] != nil {
			return errInvalidSaved
		}
		m.request.Member = "" // admit checks it as a new member
		if _, err := g.admit(&m.request); err != nil {
			return err
		}
		const restored = true
		if err := c.account(m, &m.request, restored); err != nil {
			return err
		}
		g.add(m)
		assignments[m.id] = one.Assignment
	}
	if len(g.members) == 0 {
		return errInvalidSaved
	}
	g.generation = s.Generation
	g.protocol = s.Protocol
	g.leader = cmp.Or(g.byID[s.Leader], g.members[0])
	if err := g.assign(&c.memory, assignments); err != nil {
		return err
	}
	g.changed = false
	if !s.Stable {
		g.rebalance(now)
	}
	return nil
}
