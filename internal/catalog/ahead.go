package catalog

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// maxPlanRounds limits how often Ahead calls Plan. Plan finds all replicas that have to move in a few rounds, but
// changes only some leaders in each.
const maxPlanRounds = 50

// Ahead returns the moves that are under way and those that will follow, at most one for each partition, ordered by
// group. It assumes that nothing else changes.
func (s *State) Ahead() []Move {
	targets := make(map[uint64][]uint64)
	for _, st := range s.living {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; p.Target != nil {
				targets[p.Group] = p.Target
			}
		}
	}
	next := s.afterMoves(targets)
	for range maxPlanRounds {
		moves, _, _ := next.Plan(math.MaxInt)
		if len(moves) == 0 {
			break
		}
		round := make(map[uint64][]uint64, len(moves))
		for _, m := range moves {
			round[m.Group] = m.Target
		}
		maps.Copy(targets, round)
		next = next.afterMoves(round)
	}
	all := make([]Move, 0, len(targets))
	for group, target := range targets {
		all = append(all, Move{Group: group, Target: target})
	}
	slices.SortFunc(all, func(a, b Move) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// afterMoves returns the state after the replicas of some groups have moved to their targets.
func (s *State) afterMoves(targets map[uint64][]uint64) *State {
	return s.editPartitions(func(_ *Stream, p *Partition) bool {
		target := targets[p.Group]
		if target == nil {
			return false
		}
		p.Nodes = target
		p.Target = nil
		p.Joining = nil
		p.Leaving = nil
		return true
	})
}

// Foresee makes a change a dry run, as CheckOnly does. It also sets moves to the moves that the change would cause
// (State.Ahead).
func Foresee(moves *[]Move) Option {
	return func(c *command) {
		c.checkOnly = true
		c.foreseen = moves
	}
}
