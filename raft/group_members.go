package raft

import (
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// Members returns the latest configuration, which may not be committed yet. It returns nil if the group is stopped or
// waits for a leader. While Repairing, it returns the latest one that can be read.
func (g *Group) Members() []Member {
	r := g.current()
	if r == nil {
		if c := g.members.Load(); c != nil && g.Repairing() {
			return membersIn(*c)
		}
		return nil
	}
	leads := r.raft.State() == hraft.Leader
	out := membersIn(r.raft.GetConfiguration().Configuration())
	for i := range out {
		m := &out[i]
		switch {
		case !leads:
		case m.Server == g.cfg.Server:
			m.Matched = g.cfg.Log.Bounds().Last
			m.Contact = time.Now()
		default:
			m.Matched, m.Contact = r.trans.followers.progress(hraft.ServerID(m.Server))
		}
	}
	return out
}

func membersIn(c hraft.Configuration) (members []Member) {
	for _, s := range c.Servers {
		members = append(members, Member{Server: ServerID(s.ID), Voter: s.Suffrage == hraft.Voter})
	}
	return members
}

func (g *Group) isMember(id ServerID) bool {
	return slices.ContainsFunc(g.Members(), func(m Member) bool { return m.Server == id })
}

func hasVote(members []Member, id ServerID) bool {
	return slices.ContainsFunc(members, func(m Member) bool { return m.Server == id && m.Voter })
}

// progress returns what the leader knows about a server.
func (s *followers) progress(id hraft.ServerID) (matched storage.Index, contact time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.byServer[id]; f != nil {
		return storage.Index(f.matched), f.lastAnswer
	}
	return 0, time.Time{}
}

// isResponsive reports whether the leader has heard from the server within HeartbeatTimeout.
func (g *Group) isResponsive(m Member) bool { return time.Since(m.Contact) < g.cfg.HeartbeatTimeout }

// membersCommitted handles a committed configuration. It closes the pipelines to servers that were removed.
//
// A server that was the only voter and no longer is takes a snapshot, which stores the configuration a second time.
// Otherwise damage in its log could hide the other voters from it after a restart, and it would elect itself beside
// their leader. raft refuses a snapshot if the next configuration is already committed, so the server takes one after
// each later configuration too.
func (g *Group) membersCommitted(c hraft.Configuration) {
	g.setMembers(c)
	if r := g.current(); r != nil {
		r.trans.followers.closePipelines(func(id hraft.ServerID) bool {
			return !slices.ContainsFunc(c.Servers, func(s hraft.Server) bool { return s.ID == id })
		})
	}
	if g.wasOnlyVoter.Load() && !g.onlyVoter.Load() {
		g.snapshotSoon()
	}
}

// setMembers stores how many voters the configuration has, and which servers are learners.
func (g *Group) setMembers(c hraft.Configuration) {
	n := int32(0)
	var learners map[ServerID]bool
	for _, s := range c.Servers {
		if s.Suffrage == hraft.Voter {
			n++
			continue
		}
		if learners == nil {
			learners = make(map[ServerID]bool)
		}
		learners[ServerID(s.ID)] = true
	}
	g.voters.Store(n)
	g.onlyVoter.Store(onlyVoter(c, g.cfg.Server))
	g.wasOnlyVoter.CompareAndSwap(false, g.onlyVoter.Load())
	if learners == nil {
		g.learners.Store(nil)
	} else {
		g.learners.Store(&learners)
	}
}

// onlyVoter reports whether me is the only server with a vote.
func onlyVoter(c hraft.Configuration, me ServerID) bool {
	voters := 0
	mine := false
	for _, s := range c.Servers {
		if s.Suffrage == hraft.Voter {
			voters++
			mine = mine || s.ID == hraft.ServerID(me)
		}
	}
	return voters == 1 && mine
}
