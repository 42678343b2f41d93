package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// After a failover, the old primary may have records that the promoted cluster lacks. A failback makes each of its
// streams (the target) a standby of the promoted stream (the source), without losing those records:
//
//  1. The stream becomes read-only, and the failback waits until its writes have settled.
//  2. The records that only this stream has are saved to a file, and read back. Those are all records above the
//     fork, where the two histories diverge, and those below it that belowFork finds.
//  3. The stream becomes a standby. If it cannot continue with the records of the source, its origin marks it as
//     Discarded.
//  4. The next round deletes a Discarded stream, and creates a new standby.
//
// After a kill, the state of the stream says which step comes next.

// Takeover says how a stream at the target becomes a standby.
type Takeover struct {
	Name     string
	Relation Relation // Superseded, Adoptable or Unrelated
	Records  uint64   // how many records only the target has, or soon will
	Shared   uint64   // see Divergence
	Doubtful bool     // see Divergence
	Settings []string // the settings that change at the target, each with its old and new value
	Replaced string   // why the stream needs a full copy; empty if it can keep its records
	File     string   // the file in which Failback has saved the records that only the target had
}

// Leftover is a stream of the target to which the source has no counterpart. It stays as it is.
type Leftover struct {
	Name    string
	Records uint64 // at most
}

// ErrUnsaved means that a failback has nowhere to save the records that only the target has.
var ErrUnsaved = errors.New("they must be saved first")

// Check returns an error unless the clusters can be a source and its standby.
func (s *Standby) Check(ctx context.Context) error {
	if s.Source.clusterOrigin() == s.Target.clusterOrigin() {
		return errors.New("--from and --to lead to the same cluster")
	}
	return atTarget(s.Target.checkStandbys(ctx))
}

// checkStandbys returns an error if the cluster would refuse the consumers of a standby. It changes nothing.
func (c *Cluster) checkStandbys(ctx context.Context) error {
	request := &adminv1.MirrorConsumersRequest{Partitions: []*adminv1.MirroredConsumers{{}}}
	_, err := adminv1.NewMirrorServiceClient(c.Admin).MirrorConsumers(ctx, request)
	return err
}

// PlanFailback returns the streams of the target that need the user's confirmation to become standbys. If one of
// them is Superseded, it also returns the streams that only the target has. It changes nothing.
func (s *Standby) PlanFailback(ctx context.Context) (plan []Takeover, left []Leftover, err error) {
	err = withRetry(ctx, func() error {
		v, err := s.survey(ctx)
		plan = nil
		left = nil
		if err != nil {
			return err
		}
		if len(v.with(Promoted, Reversed)) > 0 && len(v.with(Superseded)) == 0 {
			// The target has taken over from the source, and not the other way round, so there is nothing to fail back.
			return nil
		}
		for _, p := range v.with(Superseded, Adoptable, Unrelated) {
			t, _, err := s.planTakeover(ctx, p)
			if err != nil {
				return fmt.Errorf("stream %s: %w", p.Name, err)
			}
			if t != nil {
				plan = append(plan, *t)
			}
		}
		if len(v.with(Superseded)) > 0 {
			left, err = s.leftovers(ctx, slices.DeleteFunc(v.with(TargetOnly, Unrelated), inPlan(plan)))
		}
		return err
	})
	return plan, left, err
}

// inPlan returns a function that reports whether plan has the stream of a pair.
func inPlan(plan []Takeover) func(*Pair) bool {
	return func(p *Pair) bool {
		return slices.ContainsFunc(plan, func(t Takeover) bool { return t.Name == p.Name })
	}
}

// leftovers describes the target's streams of these pairs.
func (s *Standby) leftovers(ctx context.Context, pairs []*Pair) (left []Leftover, err error) {
	for _, p := range pairs {
		ranges, _, err := s.Target.ranges(ctx, p.Target)
		if err != nil {
			return nil, atTarget(err)
		}
		one := Leftover{Name: p.Name}
		for _, r := range ranges {
			one.Records += r.End - r.Start
		}
		left = append(left, one)
	}
	return left, nil
}

// planTakeover decides how the target's stream of p becomes a standby. It returns a nil Takeover for an Unrelated
// stream, unless that has never had a record.
func (s *Standby) planTakeover(ctx context.Context, p *Pair) (*Takeover, *Divergence, error) {
	t := &Takeover{Name: p.Name, Relation: p.Relation, Settings: differences(p.Source, p.Target)}
	if p.Relation == Adoptable { // it keeps its records, unless it gets lower limits
		if lower, err := lowerLimitsOf(p.Source, p.Target); err != nil || !lower.any() {
			return t, nil, err
		}
	}
	if p.Relation == Unrelated {
		ranges, _, err := s.Target.ranges(ctx, p.Target)
		used := slices.ContainsFunc(ranges, func(r Range) bool { return r.End > 0 })
		if err != nil || used || p.Target.Restoring {
			return nil, nil, atTarget(err)
		}
	}
	d, err := diverge(ctx, s.Source, s.Target, p.Source, p.Target, s.note)
	if err == nil && p.Relation != Unrelated {
		err = d.compareBelow(ctx, s.comparison(p))
	}
	if err != nil {
		return nil, nil, err
	}
	t.Records = d.Records
	t.Shared = d.Shared
	t.Doubtful = d.Doubtful
	from := p.Source
	to := p.Target
	keysFit := from.KeepLatest > 0 && from.Partitions == to.Partitions
	otherKeys := to.KeepLatest > 0 && !keysFit
	switch {
	case p.Relation == Adoptable: // it is a copy of the source already
	case d.diverged():
		t.Replaced = "the histories differ"
	case to.Partitions > from.Partitions, otherKeys, to.Sealed && !from.Sealed, to.Tiering != nil && from.KeepLatest > 0:
		t.Replaced = "it cannot get the settings of the source"
	case p.Relation == Superseded:
		t.Replaced, err = s.otherRemovals(ctx, p)
	}
	return t, d, err
}

// otherRemovals checks whether one side has deleted records that the other still holds, which only a full copy can
// fix. It returns the reason for that copy, or "".
func (s *Standby) otherRemovals(ctx context.Context, p *Pair) (string, error) {
	const erased = "the source has erased or removed records that it may hold"
	ever, since, err := s.Source.hasDeleted(ctx, p.Source)
	if err != nil || since {
		return erased, atSource(err)
	}
	err = s.comparison(p).check(ctx, fullScan)
	if errors.Is(err, ErrDropped) {
		return "it has dropped records that the source holds", nil
	} else if err != nil {
		return "", err
	}
	// An erasure from the time when the source was the standby may have reached both sides. If it has not, the target
	// would keep those records on its disks.
	switch {
	case ever && p.Source.KeepLatest > 0: // a comparison cannot detect that in a compacted stream
		return erased, nil
	case ever:
		err = s.comparison(p).reversed().check(ctx, fullScan)
	default:
		err = s.comparison(p).checkRevived(ctx)
	}
	if errors.Is(err, ErrDropped) {
		return erased, nil
	}
	return "", err
}

// Failback makes the streams of a plan standbys, and calls done for each. store may be nil if there is nothing to save.
//
// Errors: ErrUnsaved. After an error, some streams may be read-only, and none has lost a record.
func (s *Standby) Failback(ctx context.Context, plan []Takeover, store objects.Store, done func(Takeover)) error {
	return withRetry(ctx, func() error {
		v, err := s.survey(ctx)
		if err != nil {
			return err
		}
		isPlanned := inPlan(plan)
		pairs := slices.DeleteFunc(v.with(Superseded, Adoptable, Unrelated), func(p *Pair) bool { return !isPlanned(p) })
		if err := forEach(pairs, func(p *Pair) (err error) {
			switch {
			case p.Relation == Adoptable:
				// It is a mirror already, so no client writes to it.
			case frozen(p.Target): // a new etag would disturb another failback
				_, err = s.Target.settle(ctx, p.Target)
			default:
				p.Target, _, err = s.Target.makeReadOnly(ctx, p.Target, &adminv1.ReadOnly{MovesTo: s.SourceAddress})
			}
			return atTarget(err)
		}); err != nil {
			return err
		}
		for _, p := range pairs {
			t, err := s.takeOver(ctx, p, store)
			if err != nil {
				return fmt.Errorf("stream %s: %w", p.Name, err)
			}
			done(*t)
		}
		return nil
	})
}

// takeOver carries out steps 2 and 3 of a failback for one stream. The stream's etag guarantees that it has been
// read-only all the time.
func (s *Standby) takeOver(ctx context.Context, p *Pair, store objects.Store) (*Takeover, error) {
	t, d, err := s.planTakeover(ctx, p)
	switch {
	case err != nil:
		return nil, err
	case t == nil: // it was empty in the plan
		return nil, p.obstacle()
	case t.Records > 0 && store == nil:
		return nil, fmt.Errorf("only the target has %s, and %w", prose.Plural(t.Records, "record"), ErrUnsaved)
	case t.Records > 0:
		t.File, t.Records, err = d.save(ctx, store, p.Name, generationOf(p.Source))
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrUnsaved, err)
		}
	}
	origin := originOf(s.Source.clusterOrigin(), p.Source)
	if t.Replaced != "" {
		origin = discarded + origin
	}
	_, err = s.Target.update(ctx, p.Target, &adminv1.Stream{Mirror: s.mirrorOf(origin, generationOf(p.Source))}, "mirror")
	if err == nil && t.Relation == Adoptable { // its clients must leave its consumers
		_, err = s.Target.settle(ctx, p.Target)
	}
	return t, atTarget(err)
}
