package serve

import (
	"context"
	"runtime"
	"sync"

	"github.com/tidewire/tidewire/internal/config/cgroup"
)

var cores = runtime.GOMAXPROCS(0) // those that the cgroup allows at the start

// keepThreads lets the node run Go code on one thread more than there are cores, unless the environment sets
// GOMAXPROCS. A goroutine in fdatasync keeps its thread until the runtime notices, and the event loops must go on
// meanwhile. More threads only compete for the cores.
//
// The runtime does not follow the CPU limit of a program that has set GOMAXPROCS, so keepThreads follows it until stop
// is called. set is runtime.GOMAXPROCS, except in tests.
func keepThreads(getenv func(string) string, cgroups cgroup.Files, set func(int) int) (stop func()) {
	if getenv("GOMAXPROCS") != "" {
		return func() {}
	}
	set(cores + 1)
	limit, _ := cgroups.Cores() // Follow looks again
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() {
		cgroup.Follow(ctx, limit, cgroups.Cores, func(limit int64) { set(coresUnder(limit) + 1) })
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// coresUnder returns the default of GOMAXPROCS under a CPU limit. The runtime does not go below 2 for a limit.
func coresUnder(limit int64) int { return int(min(max(limit, 2), int64(runtime.NumCPU()))) }
