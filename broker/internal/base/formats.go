package base

import (
	"context"

	"go.uber.org/zap"
)

// AllRead returns nil if every node of the cluster can read a format (cluster.FormatConsumers and others). Otherwise the error names the node
// to upgrade. Everything that writes data or sends requests that older versions do not know must call it before. It never blocks, and once
// the cluster uses the format it only compares two numbers.
//
// The first use makes the catalog keep out nodes that are too old. Until then any node can go back to the version before.
func (env *Env) AllRead(format int) error {
	state := env.Catalog.State()
	if state.Uses(format) {
		return nil
	}
	if err := state.AllRead(format); err != nil {
		return err
	}
	if env.usingFormat.CompareAndSwap(false, true) && !env.Requests.Go(func() { env.useFormat(format) }) {
		env.usingFormat.Store(false)
	}
	return nil
}

func (env *Env) useFormat(format int) {
	defer env.usingFormat.Store(false)
	ctx, cancel := context.WithTimeout(env.Ctx, RequestTimeout)
	defer cancel()
	if err := env.Catalog.Use(ctx, format); err != nil && ctx.Err() == nil {
		env.Log.Warn("the catalog does not know yet that the cluster uses new functions; the node tries again with their next use", zap.Int("format", format), zap.Error(err))
	}
}
