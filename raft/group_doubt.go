package raft

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A replica is in doubt if its log may lack entries that it has acknowledged. If it voted by what is left, a candidate
// without those entries could win. So before it removes anything, it stores in its ballot how far the log may have
// reached (Stable.Missing). Until the log reaches that far again, the replica votes only for logs that do, and not for
// itself.
//
// A torn last write causes doubt too, because an acknowledged write that was corrupted later looks the same. The
// replica cannot know where that write ended, so the index in Stable.Missing is then rpc.UnknownIndex.
//
// No timer ends the doubt. Either a leader confirms that the replica has everything, or all other replicas tell where
// their logs end. No disk has more than the longest of these logs, so the replica may vote for that log. After a torn
// write, the answer of the former leader can be enough (group_formerleader.go).

// endOf returns the term and index of the last entry of a log.
func endOf(log *storage.Log) rpc.Position {
	b := log.Bounds()
	return rpc.Position{Term: b.LastTerm, Index: b.Last}
}

// Doubt reports whether this replica may lack entries that it has acknowledged, or waits for good copies of corrupt
// ones. unheard are the servers that must answer before it can help to elect a leader.
func (g *Group) Doubt() (doubt bool, unheard []ServerID) {
	if !g.mayLackEntries() && !g.Repairing() {
		return false, nil
	}
	if p := g.doubts.unheard.Load(); p != nil {
		unheard = slices.Clone(*p)
	}
	return true, unheard
}

// Undecided reports whether all replicas have answered, and this one still cannot tell what its corrupt entries were.
// That may last until an operator recovers the group.
func (g *Group) Undecided() bool { return g.Repairing() && g.doubts.undecided.Load() }

// NoteVanished tells a stopped replica that its log once reached the entry committed, although it now ends earlier. The
// replica is then in doubt. The missing entries become a hole, and so keep their offsets.
func NoteVanished(log *storage.Log, stable *Stable, committed storage.Entry) error {
	if missing := stable.Missing(); missing != (rpc.Position{}) && missing.Index != rpc.UnknownIndex {
		return nil // the replica has truncated the log itself, or is new
	}
	if err := stable.NoteTorn(); err != nil {
		return err
	}
	if err := log.AppendLost(committed, committed.Index); !errors.Is(err, storage.ErrSequence) {
		return err
	}
	return nil
}

// mayLackEntries reports whether the log may lack entries that this replica has acknowledged.
func (g *Group) mayLackEntries() bool { return endOf(g.cfg.Log).Below(g.cfg.Stable.Missing()) }

// lastWriteTorn reports whether the log may lack entries because a crash has torn its last write.
func (g *Group) lastWriteTorn() bool {
	return g.mayLackEntries() && g.cfg.Stable.Missing().Index == rpc.UnknownIndex
}

// checkCandidateLog returns an error if this replica must not vote for a candidate whose log ends at end, because that
// log may lack entries that this replica has acknowledged and forgotten.
func (g *Group) checkCandidateLog(end rpc.Position) error {
	// The candidate's log must reach the lowest known bound of what this replica may have acknowledged.
	needed := g.cfg.Stable.Missing()
	if r := g.current(); r != nil {
		for _, bound := range []*rpc.Position{r.longest.Load(), r.formerLeaderEnd.Load()} {
			if bound != nil && bound.Below(needed) {
				needed = *bound
			}
		}
	}
	mayLack := func() bool { return g.mayLackEntries() && end.Below(needed) }
	if g.awaitsFirstLeader() || mayLack() {
		return fmt.Errorf("%w: no vote in group %d for a log that may lack entries", ErrRefused, g.cfg.ID)
	}
	return nil
}

// mayCampaign returns an error if this replica must not vote for itself.
func (g *Group) mayCampaign() error { return g.checkCandidateLog(endOf(g.cfg.Log)) }

// resolveDoubt works in the background until this run of raft has no doubt.
func (g *Group) resolveDoubt(r *run) {
	if g.cfg.Stable.Missing() == (rpc.Position{}) || r.resolvingDoubt.Swap(true) {
		return
	}
	// Two goroutines work on the doubt. The first waits for a leader's confirmation. The second surveys the other
	// replicas while there is no leader, because the doubt itself may prevent an election.
	g.goBackground(func() {
		// A read index is not enough. The leader may still commit a later entry by counting an ack that this replica
		// sent before it lost the entry.
		if g.confirm(r.trans.ctx, &rpc.ConfirmRequest{}, never, never) == nil {
			g.endDoubt(r)
		}
	})
	g.goBackground(func() {
		defer g.doubts.forget()
		defer r.resolvingDoubt.Store(false)
		g.retry(r.trans.ctx, func() bool {
			if g.mayLackEntries() && g.Leader() == "" {
				g.compareEnds(r)
			}
			return !g.mayLackEntries()
		})
	})
}

// endDoubt stores that this replica lacks nothing.
func (g *Group) endDoubt(r *run) {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.current() != r { // the next run may have lost more, and checks again
		return
	}
	if err := g.cfg.Stable.ClearMissing(); err != nil {
		g.fail(err)
	}
}

// compareEnds asks the other replicas where their logs end, to lower the position that a candidate's log must reach.
// The former leader's end is one such bound. If all replicas answer, the end of the longest log is another, and if this
// replica has that log itself, its doubt ends. If the owner of the longest log cannot lead, a voter copies the log.
func (g *Group) compareEnds(r *run) {
	s := g.newSurvey(r.trans.ctx)
	complete := s.askAll(rpc.SurveyRequest{}, func(server ServerID, a *rpc.SurveyResponse) bool {
		s.askFormerLeader(r, server, a)
		return a.Leads
	})
	if !complete || !s.mayEndDoubt() {
		return
	}
	// Find the longest log. Among equal logs, prefer one whose owner is a voter and so can be elected.
	best := g.cfg.Server
	end := endOf(g.cfg.Log)
	canLead := true
	for _, id := range s.answered() {
		a := s.answers[id]
		winsTie := end == a.End && !canLead
		if end.Below(a.End) || winsTie {
			best = id
			end = a.End
			canLead = hasVote(a.Members, id) && hasVote(g.Members(), id)
		}
	}
	if best == g.cfg.Server {
		g.endDoubt(r)
		if g.OnlyVoter() {
			_ = g.Campaign() // if it fails, the timers decide
		}
		return
	}
	r.longest.Store(&end)
	a := s.answers[best]
	// The other server's configuration counts too, because a truncation may have removed this server's vote.
	isVoter := hasVote(g.Members(), g.cfg.Server) || hasVote(a.Members, g.cfg.Server)
	from := g.committed() + 1
	if !canLead && isVoter {
		// The longest log belongs to a server without a vote, so no candidate could satisfy this replica.
		g.repairOffline(r, func(s *survey) error { return s.copyLog(best, end.Term, from, end.Index) })
	}
}

// mayEndDoubt reports whether a survey that all holders (GroupConfig.Holders) have answered may end this replica's
// doubt. A voter without an answer has then lost its disk. In that case the doubt may end only if another log has the
// missing entries, or if it comes from a torn write and most voters still have their disks. Otherwise an operator has
// to accept the loss.
func (s *survey) mayEndDoubt() bool {
	g := s.group
	established := func(a *rpc.SurveyResponse) bool { return !a.Fresh }
	if g.cfg.Joining() && !s.anyAnswer(established) {
		return false // only new replicas are left, and they know nothing of the old log
	}
	voters, disksLost := 0, 0
	for _, m := range s.newestMembers() {
		if m.Voter {
			voters++
			if m.Server != g.cfg.Server && s.answers[m.Server] == nil {
				disksLost++
			}
		}
	}
	onlyTorn := g.lastWriteTorn() && 2*disksLost < voters
	hasMissing := func(a *rpc.SurveyResponse) bool { return !a.End.Below(g.cfg.Stable.Missing()) }
	return disksLost == 0 || onlyTorn || s.anyAnswer(hasMissing)
}

// doubts is what a replica in doubt knows about the others.
type doubts struct {
	unheard   atomic.Pointer[[]ServerID] // the servers that did not answer the last survey
	undecided atomic.Bool                // all servers have answered, but a hole is still open

	mu    sync.Mutex
	heard map[ServerID]bool // the senders of requests
}

// noteSender remembers the sender of a request, so that surveys ask it too. The sender may be in no configuration that
// this replica can read.
func (d *doubts) noteSender(request any) {
	var from []byte
	switch r := request.(type) {
	case *hraft.RequestVoteRequest:
		from = r.ID
	case *hraft.RequestPreVoteRequest:
		from = r.ID
	case *hraft.AppendEntriesRequest:
		from = r.ID
	default:
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.heard == nil {
		d.heard = make(map[ServerID]bool)
	}
	d.heard[ServerID(from)] = true
}

func (d *doubts) heardFrom() []ServerID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.heard))
}

// forget is called at each start of raft, because earlier requests say nothing about a new doubt.
func (d *doubts) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.heard = nil
	d.unheard.Store(nil)
}
