package mirror

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// standbys returns the standby streams of a listing.
func (l *listing) standbys() (pairs []*Pair) {
	for _, name := range l.names() {
		if st := l.all[name]; st.Mirror.GetStandby() {
			pairs = append(pairs, &Pair{Name: name, Target: st})
		}
	}
	return pairs
}

// PlanFailover returns the streams that Failover would promote, and how many are promoted already. The plan also
// lists the source's streams that have no standby, marked as Lacking. It does not contact the source. Errors:
// ErrNoStandby.
func (s *Standby) PlanFailover(ctx context.Context) (plan []Move, promoted int, err error) {
	targets, err := s.Target.list(ctx, s.chooses)
	if err != nil {
		return nil, 0, atTarget(err)
	}
	for _, name := range targets.names() {
		switch st := targets.all[name]; {
		case strings.HasPrefix(st.Mirror.GetOrigin(), discarded):
			s.note("discarded "+name, "stream %s has only its old records, because a failback was about to replace it", name)
		case st.Mirror != nil && !st.Mirror.Standby:
			s.note("mirror "+name, "stream %s is a mirror, but no standby: `tidewire mirror promote %[1]s` promotes it",
				name)
		case st.Fork != nil && st.ReadOnly == nil:
			promoted++
		}
	}
	for _, p := range targets.standbys() {
		plan = append(plan, moveOf(p))
	}
	if len(plan)+promoted == 0 {
		return nil, 0, ErrNoStandby
	}
	for _, name := range slices.Sorted(maps.Keys(targets.unmirrored)) {
		if len(plan) > 0 && !targets.all[name].GetMirror().GetStandby() {
			plan = append(plan, Move{Name: name, Lacking: true, Problem: targets.unmirrored[name]})
		}
	}
	return plan, promoted, nil
}

// Failover promotes the chosen standby streams with the records that they have, and returns their names. It does
// not contact the source.
func (s *Standby) Failover(ctx context.Context) (promoted []string, err error) {
	err = withRetry(ctx, func() error {
		targets, err := s.Target.list(ctx, s.chooses)
		if err != nil {
			return atTarget(err)
		}
		names, err := s.promoteAll(ctx, targets.standbys())
		promoted = append(promoted, names...)
		return err
	})
	slices.Sort(promoted)
	return promoted, err
}
