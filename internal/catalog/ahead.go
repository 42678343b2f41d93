package catalog

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// mostRounds is how many times Ahead plans. Plan finds all replicas that have to move in a few rounds, but only some leaders in each.
const mostRounds = 50

// Ahead returns the moves that are under way and those that will follow, at most one for each partition, ordered by group. It assumes that
// nothing else changes.
func (s *State) Ahead() []Move {
	targets := make(map[uint64][]uint64)
	for _, st := range s.living {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; p.Target != nil {
				targets[p.Group] = p.Target
			}
		}
	}
	next := s.arrived(targets)
	for range mostRounds {
		moves, _, _ := next.Plan(math.MaxInt)
		if len(moves) == 0 {
			break
		}
		now := make(map[uint64][]uint64, len(moves))
		for _, m := range moves {
			now[m.Group] = m.Target
		}
		maps.Copy(targets, now)
		next = next.arrived(now)
	}
	all := make([]Move, 0, len(targets))
	for group, target := range targets {
		all = append(all, Move{group, target})
	}
	slices.SortFunc(all, func(a, b Move) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// arrived returns the state after the replicas of some groups have moved to their targets.
func (s *State) arrived(targets map[uint64][]uint64) *State {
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

// Foresee is CheckOnly. It also sets moves to what State.Ahead would return after the change.
func Foresee(moves *[]Move) Option {
	return func(c *command) { c.checkOnly, c.foreseen = true, moves }
}
