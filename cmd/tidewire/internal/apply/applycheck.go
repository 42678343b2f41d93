package apply

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// makePlan returns the steps that make the cluster match a file, and notes about what stays although the file lacks
// it.
func makePlan(
	ctx context.Context, cn *cli.Connection, want *applyplan.File, prune bool,
) (steps []applyplan.Step, notes []string, err error) {
	// A partition that does not report its consumers is an error only if the plan depends on them.
	needsConsumersOf := func(st *adminv1.Stream, inCatalog bool) bool {
		return prune || (!inCatalog && want.Reads(st))
	}
	now, err := readState(ctx, cn, notApplied, want.Has, needsConsumersOf)
	if err != nil {
		return nil, nil, err
	}
	if prune {
		notes, err = keepOthers(ctx, cn, want, now)
		if err != nil {
			return nil, nil, err
		}
	}
	p, err := applyplan.Make(want, now, prune)
	if err != nil {
		return nil, nil, &problem.Error{ID: explain.CannotApply, What: notApplied, Err: err}
	}
	notes = append(notes, p.Notes...)
	if len(p.Extra) > 0 {
		var names []string
		for _, t := range p.Extra {
			names = append(names, t.String())
		}
		notes = append(notes, "the file lacks these, which only --prune removes: "+prose.SomeNames(names))
	}
	return p.Steps, notes, nil
}

// checkStreamQuota returns an error if the new streams of the steps together exceed a quota of the user.
func checkStreamQuota(ctx context.Context, cn *cli.Connection, steps []applyplan.Step) error {
	creates := slices.ContainsFunc(steps, func(s applyplan.Step) bool {
		return s.Kind == applyplan.KindStream && s.Action == applyplan.Create
	})
	if !creates {
		return nil
	}
	var got *adminv1.ListQuotasResponse
	err := cn.Quotas(ctx, notApplied, func(ctx context.Context, api adminv1.QuotaServiceClient) (err error) {
		got, err = api.ListQuotas(ctx, &adminv1.ListQuotasRequest{Usage: true})
		if status.Code(err) == codes.PermissionDenied { // by an Authorizer of a program that embeds the node
			got = new(adminv1.ListQuotasResponse)
			err = nil
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, q := range got.Quotas {
		over, limit := applyplan.OverQuota(steps, q)
		if over == nil || !got.Enforced {
			continue
		}
		// An administrator also sees the quotas of others, so check whether this one applies to the user.
		var now applyplan.State
		read := func(ctx context.Context, s adminv1.AccessServiceClient) error { return readRules(ctx, cn, s, &now) }
		if err := cn.Access(ctx, notApplied, read); err != nil {
			return err
		}
		if len(now.Rules) == 0 || auth.Holds(auth.Holders(now.Rules, q.Who), now.User) {
			return &problem.Error{
				ID:   explain.Wire(uint16(wire.CodeLimit)),
				What: refusedText(over),
				Err:  fmt.Errorf("%s would have more than %s, which is its quota", q.Who, prose.Plural(limit, "stream")),
				Todo: "remove a stream, or let an administrator raise the quota with `tidewire quota set`",
			}
		}
	}
	return nil
}

// refusedText returns the start of the error message for a step that the cluster would refuse.
func refusedText(s *applyplan.Step) string {
	return fmt.Sprintf("%s, because the cluster refuses to %s %s", notApplied, s.Action, s.Thing)
}

// keepOthers protects from pruning the streams and consumers that the user may not remove, by adding them to
// now.Keep. A team can see those of other teams if it may read some of their subjects.
func keepOthers(
	ctx context.Context, cn *cli.Connection, want *applyplan.File, now *applyplan.State,
) (notes []string, err error) {
	keep := func(t applyplan.Thing, err error) error {
		if status.Code(err) != codes.PermissionDenied {
			return err
		}
		now.Keep[t] = true
		notes = append(notes, t.String()+" stays: you may not remove it")
		return nil
	}
	for _, t := range applyplan.Lacking(want, now) {
		switch t.Kind {
		case applyplan.KindStream:
			err = cn.Admin(ctx, notApplied, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				_, err := s.DeleteStream(ctx, &adminv1.DeleteStreamRequest{Name: t.Name, ValidateOnly: true})
				return keep(t, err)
			})
		case applyplan.KindConsumer:
			err = cn.Consumers(ctx, notApplied, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				// DeleteConsumer has no validate_only, but a seek needs the same permissions.
				_, err := s.SeekConsumer(ctx, &adminv1.SeekConsumerRequest{
					Consumer:     t.Name,
					To:           &adminv1.SeekConsumerRequest_Next{Next: true},
					ValidateOnly: true,
				})
				return keep(t, err)
			})
		}
		if err != nil {
			return nil, err
		}
	}
	return notes, nil
}

// checkStep returns an error if the cluster would refuse a step, as far as that is known in advance. Otherwise it
// returns a warning about what the step loses or risks, or "". earlier are the steps that come before it.
func checkStep(
	ctx context.Context, cn *cli.Connection, s *applyplan.Step, earlier []applyplan.Step, protected bool,
) (warning string, err error) {
	what := refusedText(s)
	switch {
	case s.Kind == applyplan.KindStream:
		return checkStream(ctx, cn, what, s, earlier, protected)
	case s.Kind == applyplan.KindConsumer && s.Action == applyplan.Remove:
		for _, c := range s.Removed {
			warning += "Its committed offsets are lost. " + cli.ConsumerUse(c) + "\n"
		}
		return strings.TrimSpace(warning), nil
	case s.Kind == applyplan.KindConsumer:
		return consumerRisks(s), checkConsumerPermissions(ctx, cn, what, s)
	case s.Kind == applyplan.KindRule && s.Action == applyplan.Remove:
		return "The permissions of clients change at once.", nil
	case s.Action == applyplan.Remove:
		return "Its limits end at once.", nil
	}
	return "", nil
}

// checkStream does the work of checkStep for a stream. protected says that the context is protected.
func checkStream(
	ctx context.Context, cn *cli.Connection, what string, s *applyplan.Step, earlier []applyplan.Step, protected bool,
) (warning string, err error) {
	var now *adminv1.Stream
	var preview *adminv1.UpdateStreamResponse
	err = cn.Admin(ctx, what, func(ctx context.Context, api adminv1.StreamServiceClient) (err error) {
		if s.OldStream != nil {
			got, err := api.GetStream(ctx, &adminv1.GetStreamRequest{Id: s.OldStream.Id})
			now = got.GetStream()
			if err != nil || s.Action == applyplan.Remove {
				return err
			}
		}
		preview, err = putStream(ctx, api, s, "") // without a request id, the node only validates
		quotaChanges := len(earlier) > 0 && earlier[0].Kind == applyplan.KindQuota
		subjectsGetFree := s.Follows && cli.HasCode(err, wire.CodeSubjectOverlap)
		quotaMayRise := quotaChanges && cli.HasCode(err, wire.CodeLimit)
		if subjectsGetFree || quotaMayRise {
			return nil // an earlier step removes the cause
		}
		return err
	})
	if err != nil {
		return "", err
	}
	if s.Action == applyplan.Create {
		return hidesDeleted(ctx, cn, what, s.Name)
	}
	st := streamops.FromAdmin(now)
	if s.Action == applyplan.Remove {
		warning = streamops.RemovedRecords(&st, now, false)
		if len(s.Consumers) > 0 {
			warning = strings.TrimSpace(warning) + "\nThe committed offsets of these consumers are deleted with it: " +
				prose.Printable(prose.SomeNames(s.Consumers)) + "."
		}
		return warning, nil
	}
	var b strings.Builder
	mask := maskOf(s)
	if impact.Lowers(mask, now.Retention, s.Stream.Retention) {
		gone, err := streamops.EstimateLoss(ctx, cn, now, s.Stream.Retention)
		switch {
		case err != nil:
			return "", err
		case !gone.Nothing():
			b.WriteString(gone.Text(now.Name))
		case protected:
			b.WriteString("The lower limits delete no record now, but they will delete later ones.\n")
		}
	}
	b.WriteString(impact.Dangers(now, s.Stream, mask, preview))
	return strings.TrimSpace(b.String()), nil
}

// hidesDeleted returns a warning if a deleted stream has the name of a new one. The user may expect its records.
func hidesDeleted(ctx context.Context, cn *cli.Connection, what, name string) (warning string, err error) {
	err = cn.Admin(ctx, what, func(ctx context.Context, api adminv1.StreamServiceClient) error {
		all, err := cli.DeletedStreams(ctx, api)
		if slices.ContainsFunc(all, func(st *adminv1.Stream) bool { return st.Name == name }) {
			warning = "It begins empty. A deleted stream has this name: to get its records back, " +
				"run `tidewire stream undelete " + name + "` first."
		}
		return err
	})
	return warning, err
}

// consumerRisks says what new settings of a consumer can lose.
func consumerRisks(s *applyplan.Step) string {
	if s.OldConsumer == nil {
		return ""
	}
	return strings.Join(impact.ConsumerDangers(s.OldConsumer, settingsOf(&s.Consumer)), "\n")
}

// checkConsumerPermissions returns an error if the user lacks a permission that the consumer needs before or after
// the step.
func checkConsumerPermissions(ctx context.Context, cn *cli.Connection, what string, s *applyplan.Step) error {
	return cn.AdminCall(ctx, explain.ConsumerRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		for _, dead := range slices.Compact([]string{s.Consumer.DeadLetter, s.OldConsumer.GetQueue().GetDeadLetter()}) {
			for _, filter := range s.Consumer.Filters {
				_, err := adminv1.NewQueueServiceClient(conn).CheckQueue(ctx,
					&adminv1.CheckQueueRequest{Filter: filter, DeadLetter: dead})
				if err != nil {
					return err
				}
			}
		}
		return nil
	})
}
