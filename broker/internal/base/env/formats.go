package env

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// UseFormat is called right before a write in a data format (cluster.FormatConsumers and others). It ends the rollback:
// the catalog then keeps out nodes that cannot read the format. A caller that only asks uses cluster.State.AllRead, whose
// errors UseFormat returns. It never blocks, and once the cluster uses the format it only compares two numbers.
func (env *Env) UseFormat(format int) error {
	state := env.Catalog.State()
	if state.Uses(format) {
		return nil
	}
	if err := state.AllRead(format); err != nil {
		return err
	}
	for old := env.usingFormat.Load(); old < int64(format); old = env.usingFormat.Load() {
		if env.usingFormat.CompareAndSwap(old, int64(format)) {
			env.Requests.Go(func() { env.storeFormat(format) })
		}
	}
	return nil
}

// storeFormat tries until the catalog has the format. Otherwise the status would promise a rollback that fails.
func (env *Env) storeFormat(format int) {
	for first := true; first || env.Pause(time.Second); first = false {
		ctx, cancel := context.WithTimeout(env.Ctx, RequestTimeout)
		err := env.Catalog.Use(ctx, format)
		cancel()
		if err == nil {
			return
		}
		if first && env.Ctx.Err() == nil {
			env.Log.Warn("the catalog does not know yet that the cluster uses a new data format; the node keeps trying", zap.Int("format", format), zap.Error(err))
		}
	}
}
