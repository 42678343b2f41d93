//go:build sim

package sim

import (
	"context"
	"flag"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
	_ "unsafe" // for linkname

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
)

// simulate runs f in a bubble, as testing/synctest does. run/goedits.go defines it and the variables below.
//
//go:linkname simulate runtime.simulate
func simulate(f func())

// randomState is the source of all random choices in the bubble.
//
//go:linkname randomState runtime.simState
var randomState uint64

//go:linkname syncHook syscall.simSync
var syncHook func(fd uintptr)

//go:linkname dialHook net.simDial
var dialHook func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error)

//go:linkname listenHook net.simListen
var listenHook func(address string) (net.Listener, error)

// Seed decides everything that the process does.
var Seed = flag.Uint64("seed", 1, "decides all random choices")

// Loopback is the host that package net reaches, so that no test opens a real socket. Its files are real.
var Loopback = NewNetwork().Boot(netip.MustParseAddr("127.0.0.1"), nil)

// startTime is when virtual time starts. It is after the real times that packages note during their initialization.
var startTime = time.Date(2080, 1, 1, 0, 0, 0, 0, time.UTC)

// Main runs tests in virtual time, and exits with their code. All tests of a process share one bubble, because the
// pools of clients and libraries hold channels, and a channel belongs to one bubble.
func Main(tests func() int) {
	flag.Parse()
	telemetry.ServerHandler() // OpenCensus registers views on a goroutine outside the bubble
	port.Cores = 2
	time.Local = time.UTC
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(3 << 30) // for a test that allocates much while no time passes
	runtime.GC()
	syncHook = syncRealFile
	dialHook = Loopback.Dial
	listenHook = func(address string) (net.Listener, error) { return Loopback.Listen(address) }
	simulate(func() {
		time.Sleep(time.Until(startTime))
		randomState = *Seed << 20
		go collectGarbage()
		os.Exit(tests())
	})
}

// preserveRandomState calls f without changing the random choices that follow.
func preserveRandomState(f func()) {
	state := randomState
	f()
	randomState = state
}

// collectGarbage replaces the concurrent collector, which would interrupt goroutines at moments that real time decides.
func collectGarbage() {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"}}
	for {
		time.Sleep(250*time.Millisecond + 7) // odd, so that all other goroutines are blocked
		preserveRandomState(func() {
			metrics.Read(heap)
			if heap[0].Value.Uint64() > 2*heap[1].Value.Uint64()+32<<20 {
				runtime.GC()
			}
		})
	}
}
