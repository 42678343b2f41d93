package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Move describes one stream in the plan of a promotion, whether that is a planned move or a failover.
type Move struct {
	Name     string
	Source   string    // the address that the stream's mirror copies from
	New      bool      // the target does not have the stream yet
	Lacking  bool      // the target will never have it, because the source is lost
	Deleted  bool      // the source has deleted it
	Behind   uint64    // offsets that the source has and the target lacks; not known if the source is lost
	Complete time.Time // up to when the target knows its copy to be complete; zero if it never was
	Problem  string    // the last problem that the mirror has reported
}

func moveOf(p *Pair) Move {
	m := Move{
		Name:    p.Name,
		Source:  p.Target.GetMirror().GetSource(),
		New:     p.Target == nil,
		Deleted: p.Relation == Orphaned,
	}
	if at := p.Target.GetMirror().GetCompleteTime(); at != nil {
		m.Complete = at.AsTime()
	}
	if !m.Deleted {
		m.Problem = p.Target.GetMirror().GetProblem()
	}
	return m
}

// moving are the relations of the streams that a planned move promotes.
var moving = []Relation{Following, Missing, Discarded, Orphaned}

// PlanMove returns the streams that Move would promote, and counts those that are promoted already. It changes nothing.
func (s *Standby) PlanMove(ctx context.Context) (plan []Move, promoted int, err error) {
	if err := s.Source.checkStandbys(ctx); err != nil {
		return nil, 0, atSource(err)
	}
	err = withRetry(ctx, func() error {
		v, err := s.surveyForMove(ctx)
		if err != nil {
			return err
		}
		if err := forEach(v.with(Promoted), func(p *Pair) error { return s.checkMoved(ctx, p) }); err != nil {
			return err
		}
		plan = nil
		promoted = len(v.with(Promoted))
		s.noteSplitConsumers(ctx, v.with(Following, Missing, Discarded))
		for _, p := range v.with(moving...) {
			m := moveOf(p)
			m.Behind, err = s.lagOf(ctx, p)
			if err != nil {
				return fmt.Errorf("stream %s: %w", p.Name, err)
			}
			plan = append(plan, m)
		}
		return nil
	})
	return plan, promoted, err
}

// ErrNoStandby means that the target has nothing to promote.
var ErrNoStandby = errors.New("the target has no standby stream that matches")

// ErrTwoWriters means that a planned move is impossible, because a failover has already promoted the stream.
var ErrTwoWriters = errors.New("it was promoted without its source, so both clusters have taken writes, " +
	"and the source may have records that the target lacks")

// surveyForMove lists the streams of both clusters, and returns an error if one of the source could not move.
func (s *Standby) surveyForMove(ctx context.Context) (*survey, error) {
	v, err := s.survey(ctx)
	switch {
	case err != nil:
		return nil, err
	case len(v.with(Reversed)) > 0 && len(v.with(Following, Promoted)) == 0:
		return nil, errReversed
	case len(v.with(Following, Orphaned, Promoted)) == 0:
		return nil, ErrNoStandby
	}
	for _, p := range v.pairs {
		err = p.obstacle()
		switch {
		case p.Relation == Promoted && !frozen(p.Source) && p.Source.Mirror == nil:
			// A planned move freezes the source before it promotes. This source is not frozen, so a failover has
			// promoted.
			err = ErrTwoWriters
		case p.Source.GetMirror() != nil && slices.Contains(moving, p.Relation):
			err = fmt.Errorf("%w: the source is a mirror itself, so promote that first", ErrRefused)
		}
		if err != nil {
			return nil, fmt.Errorf("stream %s: %w", p.Name, err)
		}
	}
	return v, nil
}

// checkMoved returns ErrTwoWriters if the read-only source of a promoted stream has records that the target lacks.
// Such a source was made read-only by an interrupted failback, not by a move.
func (s *Standby) checkMoved(ctx context.Context, p *Pair) error {
	if !frozen(p.Source) {
		return nil
	}
	// The sides are swapped, to count the records that only the source has.
	d, err := diverge(ctx, s.Target, s.Source, p.Target, p.Source, s.note)
	if err == nil && d.Records > 0 {
		err = ErrTwoWriters
	}
	return err
}

// noteSplitConsumers warns of the consumers that need a stream which moves, and one which does not.
func (s *Standby) noteSplitConsumers(ctx context.Context, pairs []*Pair) {
	if slices.Contains(s.Patterns, "*") {
		return
	}
	moves := func(stream string) bool { return slices.Contains(namesOf(pairs), stream) }
	err := s.Source.eachConsumer(ctx, func(c *adminv1.Consumer) error {
		captures := func(p *Pair) bool { return mayHave(p.Source, c.Queue.GetDeadLetter()) }
		deadLettersStay := c.Queue.GetDeadLetter() != "" && !slices.ContainsFunc(pairs, captures)
		staying := slices.DeleteFunc(slices.Clone(c.Streams), moves)
		someMove := len(staying) < len(c.Streams)
		someStay := len(staying) > 0 || deadLettersStay
		if someMove && someStay {
			s.note("split "+c.Name, "consumer %s also needs a stream that does not move, "+
				"for its records or its dead letters: it will work in neither cluster",
				prose.Printable(c.Name))
		}
		return nil
	})
	if err != nil {
		s.note("split", "it is not known whether consumers also need streams that do not move: %s", textOf(err))
	}
}

// eachConsumer calls do for each consumer of the cluster, and stops at the first error.
func (c *Cluster) eachConsumer(ctx context.Context, do func(*adminv1.Consumer) error) error {
	request := &adminv1.ListConsumersRequest{PageSize: 1000, Separate: true}
	for {
		page, err := adminv1.NewConsumerServiceClient(c.Admin).ListConsumers(ctx, request)
		for i := 0; i < len(page.GetConsumers()) && err == nil; i++ {
			err = do(page.Consumers[i])
		}
		request.PageToken = page.GetNextPageToken()
		if err != nil || request.PageToken == "" {
			return err
		}
	}
}

// lagOf returns how many offsets of the source's stream the target lacks.
func (s *Standby) lagOf(ctx context.Context, p *Pair) (uint64, error) {
	var ends []Range
	var err error
	if p.Relation == Following {
		ends, _, err = s.Target.ranges(ctx, p.Target)
	}
	if err != nil || p.Source == nil {
		return 0, atTarget(err)
	}
	source, err := (&tidewireSource{Cluster: s.Source, name: p.Name}).Describe(ctx)
	if err != nil {
		return 0, atSource(err)
	}
	return countMissing(source, ends), nil
}
