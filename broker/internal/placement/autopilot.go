package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/storage"
)

// The autopilot acts on the cluster's health without an operator, for example by moving replicas off a full disk.
// Package catalog decides (catalog.Decide). This file carries out the steps, at the leader of the catalog.

// observed is this node's latest view of the cluster's health, on which the autopilot decides.
type observed struct {
	*catalog.Observations
	term storage.Term // the term in which this node led the catalog at that time; 0 if it did not lead
}

// Observe stores the latest observations of the cluster, and wakes KeepPlan. Only one goroutine may call it, and it
// must not use o afterwards.
func (pl *Placer) Observe(o *catalog.Observations) {
	next := &observed{Observations: o, term: pl.leadingTerm()}
	if last := pl.observed.Load(); last.term == next.term {
		o.Continue(last.Observations)
	} else {
		o.Continue(nil)
		// Forget how long the problems have lasted. A new leader may itself have been the partitioned node.
	}
	pl.observed.Store(next)
	env.Signal(pl.planChanged)
}

// leadingTerm returns the term in which this node leads the catalog, or 0.
func (pl *Placer) leadingTerm() storage.Term {
	if g := pl.Catalog.Group(); g.IsLeader() {
		return g.Term()
	}
	return 0
}

// TooFull returns the nodes whose disks should get no new partitions, the fullest first.
func (pl *Placer) TooFull() []uint64 {
	full := pl.fullDisks.TooFull(pl.Catalog.State(), pl.observed.Load().Observations, time.Now())
	// The observations may be older than this node's knowledge of its own disk, so that is checked directly.
	if me := pl.Identity.Node; pl.disk.Space.Full.Load() && !slices.Contains(full, me) {
		return slices.Insert(full, 0, me)
	}
	return full
}

// Decision returns the autopilot's current decision. It returns nil unless this node leads the catalog, and has
// observed the cluster since it began to lead.
func (pl *Placer) Decision() *api.Decision {
	if term := pl.leadingTerm(); term == 0 || pl.observed.Load().term != term {
		return nil
	}
	return pl.decision.Load()
}

// autopilot is the identity under which the audit log records the autopilot's actions.
var autopilot = &auth.Identity{Name: "autopilot", Method: "autopilot"}

// runAutopilot makes the autopilot's decision, and carries out the steps that are due.
func (pl *Placer) runAutopilot(ctx context.Context) error {
	seen := pl.observed.Load()
	if seen.term == 0 || seen.term != pl.leadingTerm() {
		// The observations are not from this leadership, so the autopilot waits for the next ones.
		pl.decision.Store(nil)
		return nil
	}
	state := pl.Catalog.State()
	steps := catalog.Decide(state, seen.Observations, time.Now())
	pl.decision.Store(&api.Decision{Mode: state.CurrentAutopilot().Mode, Steps: steps})
	for _, step := range steps {
		if step.Status != catalog.StatusDue {
			continue
		}
		err := pl.Catalog.Act(actor.With(ctx, actor.Autopilot), step.Action)
		if errors.Is(err, catalog.ErrOutdated) {
			return nil // the change of the catalog leads to another decision
		}
		details := step.Reason + " " + step.Change
		target := fmt.Sprint("node ", step.Node)
		if step.Stream != 0 {
			target = fmt.Sprint("#", step.Stream) // the stream may be purged, and then has no name
		}
		if st := state.Streams[step.Stream]; st != nil {
			target = st.Name
		}
		for _, shift := range step.Shifts {
			if st, number := state.PartitionOf(shift.Group); st != nil {
				details += fmt.Sprintf(" Stream %s, partition %d: nodes %v become %v.", st.Name, number, shift.From,
					shift.To)
			}
		}
		pl.guard.Audit.Acted(autopilot, "autopilot "+string(step.Kind), target, details, err)
		if err != nil {
			return err
		}
		pl.Log.Info("the autopilot acts",
			zap.String("kind", string(step.Kind)), zap.Uint64("node", step.Node), zap.String("target", target),
			zap.String("reason", step.Reason), zap.String("change", step.Change))
	}
	return nil
}

// SetAutopilot sets the mode of the autopilot, and returns the mode before. With check, it only checks the change.
func (pl *Placer) SetAutopilot(ctx context.Context, mode catalog.Mode, check bool) (before catalog.Mode, err error) {
	if err := pl.Catalog.Confirm(ctx); err != nil {
		return "", err
	}
	before = pl.Catalog.State().CurrentAutopilot().Mode
	return before, pl.Catalog.SetAutopilot(ctx, mode, onlyCheck(check)...)
}

// SetThrottling says whether the autopilot gives streams rate limits. With check, it only checks the change.
func (pl *Placer) SetThrottling(ctx context.Context, on, check bool) error {
	return pl.Catalog.SetThrottling(ctx, on, onlyCheck(check)...)
}
