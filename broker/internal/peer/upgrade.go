package peer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// upgradePause is how often the catalog's leader checks whether the cluster can begin the newest data format.
const upgradePause = time.Second

// WarnOfLateMaxFormat logs a warning if the cluster has passed this node's MaxFormat. The catalog must be up to date.
func (ps *Peers) WarnOfLateMaxFormat() {
	limit := ps.Config().MaxFormat
	used := ps.Catalog.State().Format
	if limit != 0 && limit < used {
		ps.Log.Warn("a rollback is not possible: the cluster already uses a newer data format than cluster.max-format",
			zap.Int("format", used), zap.Int("max_format", limit))
	}
}

// TryUpgrade begins the newest data format if all nodes are ready for it, and reports whether the cluster uses it.
func (ps *Peers) TryUpgrade(ctx context.Context) bool {
	state := ps.Catalog.State()
	if state.Format == catalog.NewestFormat {
		return true
	}
	if state.Accepts(catalog.NewestFormat) != nil { // `tidewire why` reports the reason
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*StatusTime)
	defer cancel()
	const check = false
	_, err := ps.Upgrade(ctx, check)
	if err != nil {
		ps.Log.Debug("the cluster cannot begin the newest data format yet", zap.Error(err))
	}
	return err == nil
}

// KeepUpgrading runs until the cluster uses the newest data format, or the node stops.
func (ps *Peers) KeepUpgrading() {
	for ps.Catalog.State().Format < catalog.NewestFormat && ps.Pause(upgradePause) {
		if ps.Catalog.Leads() {
			ps.TryUpgrade(ps.Ctx)
		}
	}
}

// Upgrade begins the newest data format, and returns the format before. With check, it changes nothing.
//
// All nodes must answer: the catalog knows only the version with which each last ran, and one that is down may have
// been upgraded or rolled back since.
func (ps *Peers) Upgrade(ctx context.Context, check bool) (before int, err error) {
	if err := ps.Catalog.Confirm(ctx); err != nil {
		return 0, err
	}
	before = ps.Catalog.State().Format
	if before == catalog.NewestFormat {
		return before, nil
	}
	if silent := ps.syncCatalogs(ctx); len(silent) > 0 {
		return before, &wire.Error{
			Code: wire.CodeUnsupported,
			Bits: wire.ErrorRetriable,
			Message: fmt.Sprintf("node %d does not answer, so its version is not known: "+
				"start it with this version, or remove it with `tidewire cluster remove %[1]d`", slices.Min(silent)),
		}
	}
	// A node announces its version before it answers as ready, so the catalog has all versions after this.
	if err := ps.Catalog.Confirm(ctx); err != nil {
		return before, err
	}
	if err := ps.Catalog.State().Accepts(catalog.NewestFormat); err != nil {
		return before, err
	}
	if check {
		return before, nil
	}
	if err := ps.Catalog.Upgrade(ctx); err != nil {
		return before, err
	}
	ps.Log.Info("the cluster has begun a new data format", zap.Int("format", catalog.NewestFormat))
	ps.syncCatalogs(ctx) // updates all catalogs, so that the caller can use the format at any node
	return before, nil
}

// syncCatalogs makes all nodes bring their catalogs up to date. It returns the nodes that have not, except those that
// can never return.
func (ps *Peers) syncCatalogs(ctx context.Context) (nodes []uint64) {
	ctx, cancel := context.WithTimeout(ctx, StatusTime)
	defer cancel()
	state := ps.Catalog.State()
	for r := range AskAll[bool](ctx, ps, ps.Everyone(state)[1:], askReady, nil) {
		if !r.Reply && !state.GivenUp(r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// answerReady answers askReady: it updates this node's catalog, and says whether the node has completed its start.
func (ps *Peers) answerReady(ctx context.Context, _ Nothing) (bool, error) {
	return ps.CaughtUp.Load(), ps.Catalog.Confirm(ctx)
}

// refuseOldJoiner refuses a node that could not read the catalog, before it gets an id or takes the place of another
// node.
func (ps *Peers) refuseOldJoiner(newestFormat int) error {
	if used := ps.Catalog.State().Format; newestFormat < used {
		return &wire.Error{
			Code: wire.CodeDenied,
			Message: fmt.Sprintf(
				"the cluster uses data format %d, which the version of the new node does not read: start it with the version of the others", used),
		}
	}
	return nil
}
