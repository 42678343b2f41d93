package env

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// AllRead returns nil if every node of the cluster can read a format (cluster.FormatConsumers and others). Otherwise the error names the node
// to upgrade, or Config.MaxFormat. Everything that writes data or sends requests that older versions do not know must call it before. It never blocks, and once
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
	for old := env.usingFormat.Load(); old < int64(format); old = env.usingFormat.Load() {
		if env.usingFormat.CompareAndSwap(old, int64(format)) {
			env.Requests.Go(func() { env.useFormat(format) })
		}
	}
	return nil
}

// useFormat tries until the catalog has the format. Otherwise the status would promise a rollback that fails.
func (env *Env) useFormat(format int) {
	for first := true; first || env.Pause(time.Second); first = false {
		ctx, cancel := context.WithTimeout(env.Ctx, RequestTimeout)
		err := env.Catalog.Use(ctx, format)
		if cancel(); err == nil {
			return
		}
		if first && env.Ctx.Err() == nil {
			env.Log.Warn("the catalog does not know yet that the cluster uses a new data format; the node keeps trying", zap.Int("format", format), zap.Error(err))
		}
	}
}
