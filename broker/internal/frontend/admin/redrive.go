package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// union returns the strings of a and b, sorted and without duplicates.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// maxRedriven is the most dead letters that one call publishes again.
const maxRedriven = 1000

// RedriveConsumer implements adminv1.ConsumerServiceServer. The caller must be allowed to read the dead letters, and to
// publish what the queue reads.
func (s *Server) RedriveConsumer(
	ctx context.Context, r *adminv1.RedriveConsumerRequest,
) (*adminv1.RedriveConsumerResponse, error) {
	if r.Subject != "" {
		if err := wire.ValidFilter(r.Subject); err != nil {
			return nil, badField("subject", "%v", err)
		}
	}
	n, err := s.find(ctx, r.Consumer, "", toView)
	if err != nil {
		return nil, err
	}
	// One entry for each dead-letter subject: applications may use the same consumer name in different streams, with
	// different settings.
	var redrives []api.Redrive
	for i := range n.states {
		c := &n.states[i].Config
		index := slices.IndexFunc(redrives, func(other api.Redrive) bool { return other.DeadLetter == c.DeadLetter })
		switch {
		case c.DeadLetter == "":
		case index < 0:
			redrives = append(redrives, api.Redrive{
				Consumer:   r.Consumer,
				Filters:    c.Filters,
				DeadLetter: c.DeadLetter,
				Reason:     r.Reason,
				Subject:    r.Subject,
				Check:      r.ValidateOnly,
			})
		default:
			redrives[index].Filters = union(redrives[index].Filters, c.Filters)
		}
	}
	if len(redrives) == 0 {
		return nil, badField("consumer", "%s has no subject for dead letters", r.Consumer)
	}
	var total api.Redriven
	for _, one := range redrives {
		if err := s.checkPermission(calls.Caller(ctx), auth.Read, "", one.DeadLetter); err != nil {
			return nil, err
		}
		if err := s.checkPermission(calls.Caller(ctx), auth.Publish, "", one.Filters...); err != nil {
			return nil, err
		}
		one.Count = min(cmp.Or(int(r.Count), maxRedriven), maxRedriven) - total.Published
		if one.Count == 0 {
			break
		}
		redriven, err := s.consumers.Redrive(ctx, one)
		total.Published += redriven.Published
		for _, l := range redriven.Letters {
			total.Add(l)
		}
		if err != nil && total.Published == 0 { // otherwise the next call says what is wrong
			return nil, err
		}
	}
	if total.Published > 0 && !r.ValidateOnly {
		e := timeline.Event{
			Kind:   timeline.ConsumerRedriven,
			Name:   r.Consumer,
			Detail: "(" + prose.Plural(total.Published, "record") + ")",
		}
		for _, one := range redrives {
			e.Filters = union(e.Filters, one.Filters)
		}
		s.recordEvent(ctx, e)
	}
	slices.SortFunc(total.Letters, func(a, b api.DeadLetters) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Subject, b.Subject))
	})
	answer := &adminv1.RedriveConsumerResponse{Published: uint32(total.Published)}
	for _, l := range total.Letters {
		answer.Letters = append(answer.Letters, &adminv1.DeadLetters{Reason: l.Reason, Subject: l.Subject, Count: l.Count})
	}
	return answer, nil
}
