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

// Reconcile changes the configuration one step towards the given voters and learners. It makes at most one change and
// returns when that is committed. settled is true if nothing is left to do. Otherwise, call it again: at once after a
// change, or a little later if a server still has to catch up. It works only on the leader.
//
// A new voter is a learner until it has caught up. Reconcile makes no change that would leave fewer answering voters
// than a majority. Four voters survive no more failures than three, so Reconcile promotes voters in pairs if it can. It
// removes unwanted servers last. If the leader itself is unwanted, it first transfers leadership.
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

// prepareToGrow restarts raft in a group of one server, with timers that notice a silent server, so that others can be
// added.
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
		// The only server of a group skips corrupt entries, and one of them may lie above the snapshot. As a member of
		// a larger group, the server would wait for ever for a good copy of that entry (see replayAtStart).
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

// nextChange returns the next change for Reconcile, or nil if there is none at the moment. members is the current
// configuration. In this order, it adds new servers as learners, removes unwanted learners, promotes learners, and
// demotes or removes unwanted voters.
func (g *Group) nextChange(
	members []Member, voters, learners []ServerID,
) (change func(context.Context) error, settled bool) {
	wantsVote := func(id ServerID) bool { return slices.Contains(voters, id) }
	for _, id := range slices.Concat(voters, learners) {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Server == id }) {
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
	var (
		voterCount int      // the current voters
		answering  int      // the voters that answer
		toPromote  int      // the learners that should become voters
		ready      []Member // those of them that have caught up
		surplus    []Member // the voters that should lose their vote
		toRemove   []Member // the learners that should be removed
	)
	last := g.cfg.Log.Bounds().Last
	for _, m := range members {
		switch {
		case m.Voter:
			voterCount++
			if g.isResponsive(m) {
				answering++
			}
			if !wantsVote(m.Server) {
				surplus = append(surplus, m)
			}
		case wantsVote(m.Server):
			caughtUp := g.nearEnd(m.Matched, last) || r.trans.followers.isCurrent(m.Server)
			toPromote++
			if g.isResponsive(m) && caughtUp && r.trans.followers.passedJoin(hraft.ServerID(m.Server)) {
				ready = append(ready, m)
			}
		case !slices.Contains(learners, m.Server):
			toRemove = append(toRemove, m)
		}
	}
	if len(toRemove) > 0 {
		return g.changeMember(toRemove[0].Server, removeServer), false
	}
	// One more voter would make the number even, so the first of two waits until the second has caught up too.
	inPairs := voterCount%2 == 1 && toPromote > 1 && len(surplus) == 0
	awaitsSecond := inPairs && len(ready) < 2
	keepsQuorum := answering+1 >= majority(voterCount+1)
	if len(ready) > 0 && !awaitsSecond && keepsQuorum {
		return g.changeMember(ready[0].Server, (*hraft.Raft).AddVoter), false
	}
	if toPromote > 0 {
		// Keep all voters until their replacements have a vote, so that the group never has fewer than it needs.
		return nil, false
	}
	for _, m := range surplus {
		left := answering
		if g.isResponsive(m) {
			left--
		}
		switch {
		case left < majority(voterCount-1): // without this voter, no majority would answer
		case m.Server == g.cfg.Server:
			// The leader does not remove itself. Its successor does that in a later call.
			return func(ctx context.Context) error { return g.Transfer(ctx, "") }, false
		case slices.Contains(learners, m.Server):
			return g.changeMember(m.Server, demoteVoter), false
		default:
			return g.changeMember(m.Server, removeServer), false
		}
	}
	return nil, len(surplus) == 0
}

func majority(voters int) int { return voters/2 + 1 }

// nearEnd reports whether the index matched is at most one full append behind last, the end of the leader's log. A
// learner that is so near may become a voter.
func (g *Group) nearEnd(matched, last storage.Index) bool {
	return matched+storage.Index(g.cfg.MaxAppendEntries) >= last
}

// memberChange has the signature of hraft.Raft.AddVoter.
type memberChange func(*hraft.Raft, hraft.ServerID, hraft.ServerAddress, uint64, time.Duration) hraft.IndexFuture

func removeServer(
	r *hraft.Raft, id hraft.ServerID, _ hraft.ServerAddress, after uint64, timeout time.Duration,
) hraft.IndexFuture {
	return r.RemoveServer(id, after, timeout)
}

func demoteVoter(
	r *hraft.Raft, id hraft.ServerID, _ hraft.ServerAddress, after uint64, timeout time.Duration,
) hraft.IndexFuture {
	return r.DemoteVoter(id, after, timeout)
}

// changeMember returns a function that makes one change and waits until it is committed.
func (g *Group) changeMember(id ServerID, change memberChange) func(context.Context) error {
	return func(ctx context.Context) error {
		r := g.current()
		if r == nil {
			return ErrClosed
		}
		w := make(changeResult, 1)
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

// changeResult is a waiter that passes on the result of a change of members.
type changeResult chan error

func (c changeResult) resolved(_ hraft.Future, err error) { c <- err }
