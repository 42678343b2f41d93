package cli

import (
	"context"
	"iter"
	"sync"
	"time"
)

// skippingSilent yields the addresses that are worth trying, in order. It always yields the first one. It skips
// another one if that is silent, like a frozen node, where a request would use up the entire timeout. An address is
// silent if it has not answered a probe within grace after the first answer of any address.
//
// The probes begin only when the caller asks for a second address. stop ends them.
func (cn *Connection) skippingSilent(
	ctx context.Context, addresses []string, grace time.Duration,
) (usable iter.Seq[string], stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	startGrace := sync.OnceFunc(func() { time.AfterFunc(grace, cancel) })
	silent := make([]func() bool, len(addresses)) // each probes its address once, and blocks until it has the result
	for i, address := range addresses {
		silent[i] = sync.OnceValue(func() bool {
			_, _, err := cn.Proof.Get(ctx, address, "/version")
			if err == nil {
				startGrace()
			}
			return err != nil && ctx.Err() != nil
		})
	}
	var probes sync.WaitGroup
	probeAll := sync.OnceFunc(func() {
		for _, probe := range silent {
			probes.Go(func() { probe() })
		}
	})
	usable = func(yield func(string) bool) {
		if !yield(addresses[0]) {
			return
		}
		probeAll()
		for i := 1; i < len(addresses); i++ {
			if !silent[i]() && !yield(addresses[i]) {
				return
			}
		}
	}
	return usable, func() {
		cancel()
		probes.Wait()
	}
}
