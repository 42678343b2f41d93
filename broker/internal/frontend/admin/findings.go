package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Examine implements adminv1.FindingServiceServer.
func (s *Server) Examine(ctx context.Context, r *adminv1.ExamineRequest) (*adminv1.ExamineResponse, error) {
	switch {
	case r.Kind != "" && !slices.Contains(diagnose.TargetKinds, r.Kind):
		return nil, badField("kind", "%q is none of %s", r.Kind, strings.Join(diagnose.TargetKinds, ", "))
	case r.Kind != "" && r.Target == "":
		return nil, badField("target", "is missing: a kind needs one")
	}
	v := s.viewerOf(ctx)
	view := s.viewCluster(ctx, v, s.allConsumers)
	var t diagnose.Target
	if r.Target != "" {
		var err error
		t, err = view.Resolve(r.Kind, r.Target)
		if err != nil {
			return nil, unresolvedTarget(err)
		}
	}
	report := view.Why(t)
	s.addEvidence(ctx, v, view, t, report)
	out := &adminv1.ExamineResponse{Report: report.Proto()}
	if r.WithState {
		out.State = view.state
		for _, c := range out.State.Consumers {
			c.PartitionStates = nil
		}
	}
	return out, nil
}

// unresolvedTarget converts the error for a target name that matches nothing, or several things.
// Some releases of the commands split its message at the line break.
func unresolvedTarget(err error) error {
	p, ok := errors.AsType[*problem.Error](err)
	if !ok {
		return err
	}
	f := &failure{
		id:      p.ID,
		reason:  "BAD_REQUEST",
		code:    codes.InvalidArgument,
		field:   "target",
		message: strings.TrimSpace(p.Error() + "\n" + p.Todo),
	}
	if p.ID == explain.UnknownName {
		f.reason = "UNKNOWN_NAME"
		f.code = codes.NotFound
	}
	return &calls.RequestError{Err: f, Details: map[string]string{"what": p.Error(), "do": p.Todo}}
}

// CanStop implements adminv1.FindingServiceServer. If the answer depends on records that are still on their way to a
// replica, it waits for diagnose.CatchUpTime and looks whether they have arrived.
func (s *Server) CanStop(ctx context.Context, r *adminv1.CanStopRequest) (*adminv1.CanStopResponse, error) {
	var first *clusterView
	for {
		view := s.viewCluster(ctx, s.viewerOf(ctx), nil)
		n := view.Node(r.Node)
		if n == nil {
			return nil, badField("node", "there is no node %d", r.Node)
		}
		verdict := view.CanStop(n, r.AllowFewReplicas)
		// A second round can only help if the first fails just because replicas lack committed records.
		final := first != nil || !verdict.OK
		first = cmp.Or(first, view)
		if verdict.OK {
			view.RequireCommitted(first.Snapshot)
			verdict = view.CanStop(n, r.AllowFewReplicas)
		}
		if verdict.OK || final {
			return &adminv1.CanStopResponse{
				Ok:       verdict.OK,
				Lasting:  verdict.Lasting,
				Findings: verdict.Findings.Proto(),
			}, nil
		}
		if !backoff.Sleep(ctx, diagnose.CatchUpTime) {
			return nil, ctx.Err()
		}
	}
}
