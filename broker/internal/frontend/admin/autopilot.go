package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// GetAutopilot implements adminv1.AutopilotServiceServer.
func (s *Server) GetAutopilot(ctx context.Context, _ *adminv1.GetAutopilotRequest) (*adminv1.GetAutopilotResponse, error) {
	info := s.observer.Cluster(ctx)
	return autopilotOf(s.state(), &info, s.streamVisibility(ctx)), nil
}

// SetAutopilot implements adminv1.AutopilotServiceServer.
func (s *Server) SetAutopilot(ctx context.Context, r *adminv1.SetAutopilotRequest) (*adminv1.SetAutopilotResponse, error) {
	keepsMode := r.Mode == "" && r.Throttle != nil
	if !keepsMode && !slices.Contains(catalog.Modes, catalog.Mode(r.Mode)) {
		return nil, badField("mode", "%.32q is none of off, advise and on", r.Mode)
	}
	if r.Throttle != nil { // first, so that a cluster that is too old for it keeps its mode
		if err := s.placer.SetThrottling(ctx, *r.Throttle, r.ValidateOnly); err != nil {
			return nil, err
		}
	}
	before := s.state().CurrentAutopilot().Mode
	if !keepsMode {
		var err error
		before, err = s.placer.SetAutopilot(ctx, catalog.Mode(r.Mode), r.ValidateOnly)
		if err != nil {
			return nil, err
		}
	}
	return &adminv1.SetAutopilotResponse{
		PreviousMode: string(before),
		Throttle:     cmp.Or(r.Throttle, new(s.state().CurrentAutopilot().Throttling)),
	}, nil
}

// autopilotOf describes the autopilot, without the names and partitions of streams that the caller does not see.
func autopilotOf(state *catalog.State, info *ClusterInfo, sees func(*catalog.Stream) bool) *adminv1.GetAutopilotResponse {
	pilot := state.CurrentAutopilot()
	out := &adminv1.GetAutopilotResponse{Mode: string(pilot.Mode), Throttle: pilot.Throttling}
	// The moves by Raft group. The loop at the end fills in their stream and partition.
	movesByGroup := make(map[uint64][]*adminv1.AutopilotMove)
	appendStep := func(to []*adminv1.AutopilotStep, a *catalog.Action, status string) []*adminv1.AutopilotStep {
		step := &adminv1.AutopilotStep{
			Status: status,
			Kind:   string(a.Kind),
			Node:   a.Node,
			Reason: a.Reason,
			Change: a.Change,
		}
		if st := state.Streams[a.Stream]; st != nil && sees(st) {
			nameStream(step, st.Name, a.Throttle.Rate)
		}
		if a.Time != 0 {
			step.Time = timestamppb.New(time.UnixMilli(a.Time))
		}
		for _, shift := range a.Shifts {
			m := &adminv1.AutopilotMove{Before: shift.From, After: shift.To}
			step.Moves = append(step.Moves, m)
			movesByGroup[shift.Group] = append(movesByGroup[shift.Group], m)
		}
		return append(to, step)
	}
	singleNode := len(state.Nodes) < 2 // on a single node, the autopilot can only throttle
	undecided := info.Decision == nil || info.Decision.Mode != pilot.Mode
	switch {
	case pilot.Mode == catalog.ModeOff, singleNode && undecided: // there are no steps to report
	case undecided:
		out.UnknownReason = "the node that leads the catalog has not looked at the cluster yet, or does not answer"
	default:
		for _, step := range info.Decision.Steps {
			if singleNode && step.Stream == 0 {
				continue
			}
			if step.Status == catalog.StatusDue { // the API does not tell these two apart
				step.Status = catalog.StatusDoing
			}
			out.Steps = appendStep(out.Steps, &step.Action, string(step.Status))
		}
	}
	for _, a := range slices.Backward(pilot.Actions) {
		out.Actions = appendStep(out.Actions, &a, diagnose.StepDone)
	}
	for _, st := range state.Streams {
		for i := range st.Partitions {
			if moves := movesByGroup[st.Partitions[i].Group]; moves != nil && sees(st) {
				for _, m := range moves {
					m.Stream = st.Name
					m.Partition = uint32(i)
				}
			}
		}
	}
	for _, step := range slices.Concat(out.Steps, out.Actions) {
		step.Moves = slices.DeleteFunc(step.Moves, func(m *adminv1.AutopilotMove) bool { return m.Stream == "" })
	}
	return out
}

// nameStream adds the stream's name and rate to a step about a rate limit. It is only for callers that may see the
// stream.
func nameStream(step *adminv1.AutopilotStep, stream string, rate uint64) {
	step.Stream = stream
	step.PublishRate = rate
	step.Reason += fmt.Sprintf(" That is stream %s.", stream)
	if step.Status == string(catalog.StatusWould) || step.Status == string(catalog.StatusWaits) {
		step.Change += fmt.Sprintf(" To limit it yourself, run `tidewire stream edit %s --max-publish-rate %dKiB`.",
			stream, rate>>10)
	}
}
