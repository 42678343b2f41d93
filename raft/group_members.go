package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Members returns the latest configuration, which may not be committed yet. It returns nil if the group is stopped or waits for a leader.
// While Repairing, it returns the latest one that can be read.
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
		return storage.Index(f.matched), f.contact
	}
	return 0, time.Time{}
}

// Campaign makes this replica start an election now, even if others know a leader.
// It returns before the election is decided. On the leader and on a candidate it does nothing.
//
// Errors: ErrRefused for a replica without a vote; ErrClosed.
func (g *Group) Campaign() error {
	r := g.current()
	switch {
	case r == nil:
		return ErrClosed
	case r.raft.State() == hraft.Leader:
		return nil
	case !hasVote(g.Members(), g.cfg.Server):
		return fmt.Errorf("%w: %s has no vote in group %d", ErrRefused, g.cfg.Server, g.cfg.ID)
	}
	if err := g.mayCampaign(); err != nil {
		return err
	}
	return r.trans.timeoutNow()
}

// Transfer transfers leadership to another voter. If to is "", it chooses the most up-to-date voter that answers. It returns when this node
// has lost leadership. During the transfer, proposals are refused and batches wait.
//
// Errors: ErrNotLeader; ErrNoPeer if that voter, or every other voter, does not answer;
// other errors if the voter did not take over in time. This node then still leads.
func (g *Group) Transfer(ctx context.Context, to ServerID) error {
	next, err := g.successor(ctx, to)
	if err != nil {
		return err
	}
	for !g.transferring.CompareAndSwap(false, true) {
		if !sleep(ctx, leaderRetry) {
			return ctx.Err()
		}
	}
	done := make(chan error, 1)
	ok := g.goBackground(func() {
		defer g.transferring.Store(false)
		// If raft shuts down, it never answers a transfer that it has not begun. So raft must not be stopped meanwhile.
		g.restartMu.Lock()
		defer g.restartMu.Unlock()
		r := g.current()
		if r == nil {
			done <- ErrClosed
			return
		}
		done <- r.raft.LeadershipTransferToServer(hraft.ServerID(next), hraft.ServerAddress(next)).Error()
	})
	if !ok {
		g.transferring.Store(false)
		return ErrClosed
	}
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("raft: transferring leadership of group %d to %s: %w", g.cfg.ID, next, err)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// successor returns the voter to which Transfer transfers leadership. It chooses only a voter that answers, because raft would wait for any
// other, and refuse every proposal meanwhile.
func (g *Group) successor(ctx context.Context, to ServerID) (ServerID, error) {
	for {
		if !g.IsLeader() {
			return "", g.notLeader()
		}
		var best Member
		unheard := false // a new leader has not heard from all other voters yet
		for _, m := range g.Members() {
			wanted := to == "" || m.Server == to
			better := best.Server == "" || m.Matched > best.Matched
			switch {
			case !m.Voter || m.Server == g.cfg.Server || !wanted:
			case g.answers(m) && better:
				best = m
			case m.Contact.IsZero():
				unheard = true
			}
		}
		switch {
		case best.Server != "":
			return best.Server, nil
		case !unheard || g.ledFor() > g.cfg.HeartbeatTimeout:
			return "", rpc.NewPeerError(g.cfg.ID, to, ErrNoPeer)
		}
		select {
		case <-time.After(leaderRetry):
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// ledFor returns how long this node has led.
func (g *Group) ledFor() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.changed)
}

// answers reports whether the leader has heard from the server recently.
func (g *Group) answers(m Member) bool { return time.Since(m.Contact) < g.cfg.HeartbeatTimeout }

// Reconcile changes the configuration one step towards the given voters and learners. It makes at most one change and returns when that is
// committed. settled is true if nothing is left to do. Otherwise, call it again: at once after a change, or a little later if a server
// still has to catch up. It works only on the leader.
//
// A new voter is a learner until it has caught up. Reconcile makes no change that would leave fewer answering voters than a majority. Four
// voters survive no more failures than three, so Reconcile promotes voters in pairs if it can. It removes unwanted servers last. If the
// leader itself is unwanted, it first transfers leadership.
//
// Errors: ErrNotLeader; ErrUnknownOutcome if leadership was lost during
// the change; the error of ctx, after which the change may still happen.
func (g *Group) Reconcile(ctx context.Context, voters, learners []ServerID) (settled bool, err error) {
	if len(voters) == 0 {
		return false, errors.New("raft: a group needs a voter")
	}
	g.reconcileMu.Lock()
	defer g.reconcileMu.Unlock()
	if !g.IsLeader() {
		return false, g.notLeader()
	}
	change, settled := g.nextChange(g.Members(), voters, learners)
	if change == nil {
		return settled, nil
	}
	if g.single.Load() {
		if err := g.prepareToGrow(ctx); err != nil {
			return false, err
		}
	}
	return false, change(ctx)
}

// prepareToGrow restarts raft in a group of one server, with timers that notice a silent server, so that others can be added.
func (g *Group) prepareToGrow(ctx context.Context) error {
	r := g.current()
	switch {
	case g.cfg.noPeers():
		return rpc.NewPeerError(g.cfg.ID, "", ErrNoPeer)
	case r == nil:
		return ErrClosed
	}
	applied := g.Applied()
	g.takeSnapshot(r)
	if infos := g.cfg.Log.Snapshots(); len(infos) == 0 || infos[len(infos)-1].Index < applied {
		// A damaged entry that this server has skipped may be above the snapshot. The restart would wait for a good copy (see prepare).
		return fmt.Errorf("raft: group %d needs a newer snapshot before servers can be added", g.cfg.ID)
	}
	g.growing.Store(true)
	g.restart(r)
	select {
	case <-g.Leading():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// nextChange returns the next change for Reconcile, or nil if there is none at the moment.
func (g *Group) nextChange(now []Member, voters, learners []ServerID) (change func(context.Context) error, settled bool) {
	wantsVote := func(id ServerID) bool { return slices.Contains(voters, id) }
	for _, id := range slices.Concat(voters, learners) {
		if !slices.ContainsFunc(now, func(m Member) bool { return m.Server == id }) {
			return func(ctx context.Context) error {
				// The server may have been a member before, and have removed its log since.
				if r := g.current(); r != nil {
					r.trans.followers.forget(hraft.ServerID(id))
				}
				return g.changeMember(id, (*hraft.Raft).AddNonvoter)(ctx)
			}, false
		}
	}
	r := g.current()
	if r == nil {
		return nil, false
	}
	var has, answering, missing int
	var ready, surplus, gone []Member
	last := g.cfg.Log.Bounds().Last
	for _, m := range now {
		switch {
		case m.Voter:
			has++
			if g.answers(m) {
				answering++
			}
			if !wantsVote(m.Server) {
				surplus = append(surplus, m)
			}
		case wantsVote(m.Server):
			caughtUp := g.nearEnd(m.Matched, last) || r.trans.followers.isCurrent(m.Server)
			missing++
			if g.answers(m) && caughtUp && r.trans.followers.passedJoin(hraft.ServerID(m.Server)) {
				ready = append(ready, m)
			}
		case !slices.Contains(learners, m.Server):
			gone = append(gone, m)
		}
	}
	if len(gone) > 0 {
		return g.changeMember(gone[0].Server, removeServer), false
	}
	pair := has%2 == 1 && missing > 1 && len(surplus) == 0
	awaitsSecond := pair && len(ready) < 2
	keepsQuorum := answering+1 >= (has+1)/2+1
	if len(ready) > 0 && !awaitsSecond && keepsQuorum {
		return g.changeMember(ready[0].Server, (*hraft.Raft).AddVoter), false
	}
	if missing > 0 {
		return nil, false
	}
	for _, m := range surplus {
		left := answering
		if g.answers(m) {
			left--
		}
		switch {
		case left < (has-1)/2+1:
		case m.Server == g.cfg.Server:
			return func(ctx context.Context) error { return g.Transfer(ctx, "") }, false
		case slices.Contains(learners, m.Server):
			return g.changeMember(m.Server, demoteVoter), false
		default:
			return g.changeMember(m.Server, removeServer), false
		}
	}
	return nil, len(surplus) == 0
}

// nearEnd reports whether a learner with the entries up to matched may become a voter. The leader's log ends at last.
func (g *Group) nearEnd(matched, last storage.Index) bool {
	return matched+storage.Index(g.cfg.MaxAppendEntries) >= last
}

// memberChange has the signature of hraft.Raft.AddVoter.
type memberChange func(*hraft.Raft, hraft.ServerID, hraft.ServerAddress, uint64, time.Duration) hraft.IndexFuture

func removeServer(r *hraft.Raft, id hraft.ServerID, _ hraft.ServerAddress, after uint64, timeout time.Duration) hraft.IndexFuture {
	return r.RemoveServer(id, after, timeout)
}

func demoteVoter(r *hraft.Raft, id hraft.ServerID, _ hraft.ServerAddress, after uint64, timeout time.Duration) hraft.IndexFuture {
	return r.DemoteVoter(id, after, timeout)
}

// changeMember returns a function that makes one change and waits until it is committed.
func (g *Group) changeMember(id ServerID, change memberChange) func(context.Context) error {
	return func(ctx context.Context) error {
		r := g.current()
		if r == nil {
			return ErrClosed
		}
		w := make(changed, 1)
		// raft accepts the request only after the previous change is committed.
		r.resolver.add(change(r.raft, hraft.ServerID(id), hraft.ServerAddress(id), 0, g.cfg.ElectionTimeout), w)
		select {
		case err := <-w:
			return g.outcome(err)
		case <-ctx.Done():
			return ctx.Err()
		case <-r.stop:
			return ErrUnknownOutcome
		}
	}
}

// changed waits for a change of members.
type changed chan error

func (c changed) resolved(_ hraft.Future, err error) { c <- err }

// membersCommitted handles a committed configuration. A server that is no longer the only voter stores that in a snapshot. Otherwise damage
// in its log could hide the other voters from it after a restart, and it would elect itself beside their leader. raft refuses a snapshot if
// the next configuration is already committed, so each later one asks again.
func (g *Group) membersCommitted(c hraft.Configuration) {
	g.configured(c)
	if r := g.current(); r != nil {
		r.trans.followers.closePipelines(func(id hraft.ServerID) bool {
			return !slices.ContainsFunc(c.Servers, func(s hraft.Server) bool { return s.ID == id })
		})
	}
	if g.wasOnlyVoter.Load() && !g.onlyVoter.Load() {
		g.snapshotSoon()
	}
}

// configured stores how many voters the configuration has, and who the learners are.
func (g *Group) configured(c hraft.Configuration) {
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
