package catalog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft"
)

const (
	// membersTick is how often the leader compares the members of the Raft group with State.Nodes when no node changes.
	membersTick = 10 * time.Second
	// membersRetry is the pause before the next comparison while a change is unfinished.
	membersRetry = 100 * time.Millisecond
)

// reconcileMembers keeps the members of the catalog's Raft group in line with State.Nodes while this node leads, until
// ctx ends. Every node holds the catalog, and 1, 3 or 5 nodes vote.
func (c *Catalog) reconcileMembers(ctx context.Context) {
	logged := "" // the last warning, so that it is not repeated ten times a second
	for {
		select {
		case <-c.group.Leading():
		case <-ctx.Done():
			return
		}
		voters, learners := c.State().servers(c.group.Members(), time.Now())
		wait := membersTick
		settled, err := c.group.Reconcile(ctx, voters, learners)
		if !settled {
			wait = membersRetry
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, raft.ErrNotLeader) && err.Error() != logged {
			logged = err.Error()
			c.cfg.Logger.Warn("cannot change the members of the catalog's Raft group yet; the node keeps trying",
				zap.Error(err))
		}
		select {
		case <-c.nodesChanged:
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// Voters returns how many nodes vote in the catalog's Raft group once all have caught up: an odd number, at most 5.
func (s *State) Voters() int { return votersAmong(len(s.Nodes)) }

func votersAmong(nodes int) int { return min((nodes-1)/2*2+1, 5) }

// servers returns which nodes should vote in the catalog's Raft group, and which should only follow. There are 1, 3 or
// 5 voters, because an even number survives no more failures than the odd number below it.
//
// A voter stays a voter, also as its next incarnation. Nodes that answered recently come next, then the others, each by
// lowest id. A voter that is being removed, or that the autopilot has marked as lost, gives up its vote as soon as
// there is another node that answers. A voter also gives it up to a node that answers in a zone with fewer votes.
//
// A node that has not announced itself counts only if it replaces a voter. Its join may have been abandoned, and the
// group removes no voter while it waits for a new one.
func (s *State) servers(members []raft.Member, now time.Time) (voters, learners []raft.ServerID) {
	if len(s.Nodes) == 0 { // the first node has not announced itself yet: change nothing
		for _, m := range members {
			voters = append(voters, m.Server)
		}
		return voters, nil
	}
	// The nodes with the lowest rank vote. All nodes that get none of these ranks have rank 0.
	const (
		rankVoter        = -3 // a voter that stays
		rankAnswers      = -2 // a node that stays, and has answered recently
		rankLeavingVoter = -1 // a voter that is being removed, or is lost
		rankRemoving     = 1  // any other node that is being removed
	)
	rank := make(map[uint64]int, len(s.Nodes))
	for id, n := range s.Nodes {
		if n.Removing {
			rank[id] = rankRemoving
		}
	}
	// Rank the nodes by their present membership. The loop ignores incarnations, so a replacement inherits the rank of
	// the server that it replaces.
	votes := make(map[uint64]bool, len(members))
	for _, m := range members {
		name, _, _ := strings.Cut(string(m.Server), ".")
		id, _ := strconv.ParseUint(name, 10, 64)
		votes[id] = votes[id] || m.Voter
		switch stays := s.Nodes[id].stays() && !s.Mark(id).Lost; {
		case m.Voter && stays:
			rank[id] = rankVoter
		case m.Voter:
			rank[id] = rankLeavingVoter
		case stays && now.Sub(m.Contact) < membersTick:
			rank[id] = min(rank[id], rankAnswers)
		}
	}
	nodes := slices.SortedFunc(maps.Keys(s.Nodes), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(rank[a], rank[b]), cmp.Compare(a, b))
	})
	eligible := slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool {
		return !s.Nodes[id].announced() && !votes[id]
	})
	count := min(votersAmong(len(eligible)), len(eligible))
	// A better zone justifies only a swap between nodes that both stay, and that vote or have answered recently.
	bothAnswer := func(a, b uint64) bool { return rank[a] <= rankAnswers && rank[b] <= rankAnswers }
	chosen := s.zones().spread(eligible, count, bothAnswer)
	for _, id := range nodes {
		if slices.Contains(chosen, id) {
			voters = append(voters, s.Nodes[id].Server())
		} else {
			learners = append(learners, s.Nodes[id].Server())
		}
	}
	return voters, learners
}
