package cli

import (
	"context"
	"iter"
	"sync"
	"time"
)

// skippingSilent yields the first address, and those of the others that are not silent. An address is silent if it says nothing
// for patience after another has answered, like that of a frozen node. A request there would use up the whole timeout.
//
// It probes the addresses only when the first is of no use. stop ends the probes.
func (cn *Connection) skippingSilent(ctx context.Context, addresses []string, patience time.Duration) (usable iter.Seq[string], stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	answered := sync.OnceFunc(func() { time.AfterFunc(patience, cancel) })
	silent := make([]func() bool, len(addresses)) // each waits for its probe
	for i, address := range addresses {
		silent[i] = sync.OnceValue(func() bool {
			_, _, err := cn.Proof.Get(ctx, address, "/version")
			if err == nil {
				answered()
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
	return usable, func() { cancel(); probes.Wait() }
}
