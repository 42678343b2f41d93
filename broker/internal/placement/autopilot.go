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

// observed is what this node has last found out about the cluster.
type observed struct {
	*catalog.Observations
	term storage.Term // in which this node led the catalog then; 0: it did not
}

// Observe takes the latest findings of the judge. One goroutine calls it, and must not use o afterwards.
func (pl *Placer) Observe(o *catalog.Observations) {
	next := &observed{o, pl.leadingTerm()}
	if last := pl.observed.Load(); last.term == next.term {
		o.Continue(last.Observations)
	} else {
		o.Continue(nil) // a new leader may itself have been the one that was cut off
	}
	pl.observed.Store(next)
	env.Signal(pl.planChanged)
}

func (pl *Placer) leadingTerm() storage.Term {
	if g := pl.Catalog.Group(); g.IsLeader() {
		return g.Term()
	}
	return 0
}

// TooFull returns the nodes whose disks should get no new partitions, the fullest first.
func (pl *Placer) TooFull() []uint64 {
	full := pl.Catalog.State().TooFull(pl.observed.Load().Observations, time.Now())
	if me := pl.Identity.Node; pl.disk.Space.Full.Load() && !slices.Contains(full, me) { // the observations may be older
		return slices.Insert(full, 0, me)
	}
	return full
}

// Decision returns what the autopilot does at present. It returns nil unless this node leads the catalog, and has looked at the cluster since.
func (pl *Placer) Decision() *api.Decision {
	if term := pl.leadingTerm(); term == 0 || pl.observed.Load().term != term {
		return nil
	}
	return pl.decision.Load()
}

// autopilot is who the audit log names for the actions of the autopilot.
var autopilot = &auth.Identity{Name: "autopilot", Method: "autopilot"}

// pilot decides what the autopilot does, and carries out what is due.
func (pl *Placer) pilot(ctx context.Context) error {
	seen := pl.observed.Load()
	if seen.term == 0 || seen.term != pl.leadingTerm() {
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
		details, target := step.Reason+" "+step.Change, fmt.Sprint("node ", step.Node)
		if step.Stream != 0 {
			target = fmt.Sprint("#", step.Stream) // it may be purged
		}
		if st := state.Streams[step.Stream]; st != nil {
			target = st.Name
		}
		for _, shift := range step.Shifts {
			if st, number := state.PartitionOf(shift.Group); st != nil {
				details += fmt.Sprintf(" Stream %s, partition %d: nodes %v become %v.", st.Name, number, shift.From, shift.To)
			}
		}
		pl.guard.Audit.Acted(autopilot, "autopilot "+string(step.Kind), target, details, err)
		if err != nil {
			return err
		}
		pl.Log.Info("the autopilot acts", zap.String("kind", string(step.Kind)), zap.Uint64("node", step.Node), zap.String("target", target),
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
