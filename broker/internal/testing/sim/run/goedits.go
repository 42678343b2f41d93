package main

// goRelease is the release of Go that goEdits fit.
const goRelease = "go1.27"

// goEdits change Go's runtime and standard library, so that a seed decides all that a process does. ../runtime.go uses
// the names that they add. Only tests are built with them: they make all random numbers predictable, keys included.
var goEdits = []edit{
	{file: "runtime/sim.go", new: runtimeAdditions},

	// Virtual time advances while a goroutine waits for a mutex, whose holder may be waiting for a simulated disk.
	{file: "runtime/runtime2.go", old: "return isIdleInSynctest[w]", new: "return isIdleInSynctest[w] || w.isMutexWait()"},

	// The seed decides math/rand, crypto/rand, and the order of maps, of ready cases and of equal timers.
	{file: "runtime/rand.go", old: "globalRand.state.Init(*seed)", new: "globalRand.state.Init([32]byte{1})"},
	atStart("runtime/rand.go", "rand() uint64", "if simOn && getg().bubble != nil { return simNext() }"),
	atStart("runtime/vgetrandom_linux.go", "vgetrandom(p []byte, flags uint32) (ret int, supported bool)",
		"if simOn { for i := range p { p[i] = byte(rand()) }; return len(p), true }"),
	{file: "runtime/select.go", old: "cheaprandn(uint32(norder + 1))", new: "randn(uint32(norder + 1))"},
	{file: "runtime/time.go", old: "t.rand = cheaprand()", new: "t.rand = uint32(rand())"},

	// A goroutine runs until it blocks, and the seed decides which one runs next. Real time decides nothing. The run
	// queue does not overflow, because goroutines outside the bubble would change when it does.
	atStart("runtime/proc.go", "retake(now int64) uint32", "if simOn { return 0 }"),
	atStart("runtime/proc.go", "runqput(pp *p, gp *g, next bool)",
		"if simOn && next { next = gp.bubble != nil && simNext()&1 == 0 }"),
	{file: "runtime/proc.go", old: "if pp.schedtick%61 == 0 &&", new: "if !simOn && pp.schedtick%61 == 0 &&"},
	{file: "runtime/proc.go", old: "[256]guintptr", new: "[4096]guintptr"},
	{file: "runtime/runtime2.go", old: "[256]guintptr", new: "[4096]guintptr"},
	atStart("runtime/sema.go", "internal_sync_nanotime() int64", "if simOn { return time_runtimeNano() }"),

	// A goroutine belongs to the process that has started it or its timer, and does not wake while that is paused.
	{file: "runtime/runtime2.go", old: "\tcoroarg *coro", new: "\tsimOwner *simProcess\n\tcoroarg *coro"},
	{file: "runtime/proc.go", old: "newg.bubble = callergp.bubble", new: "newg.bubble, newg.simOwner = callergp.bubble, callergp.simOwner"},
	atStart("runtime/proc.go", "ready(gp *g, traceskip int, next bool)", "if simHold(gp) { return }"),
	{file: "time/sim.go", new: timeAdditions},
	atStart("time/sleep.go", "AfterFunc(d Duration, f func()) *Timer", "f = simInherit(f)"),

	// Addresses differ between runs, so all keys with an address get the same hash. Such a map must fit in one table.
	{file: "internal/runtime/maps/sim.go", new: mapsAdditions},
	{file: "internal/runtime/maps/map.go", old: "typ.Hasher(", new: "simHasher(typ)(", times: 5},
	{file: "internal/runtime/maps/runtime.go", old: "typ.Hasher(", new: "simHasher(typ)(", times: 2},
	{file: "internal/runtime/maps/runtime_fast64.go", old: "if memHashAESImplemented &&",
		new: "if simSameHash(typ) { hash = 0 } else if memHashAESImplemented &&", times: 3},
	{file: "internal/runtime/maps/table.go", old: "typ.Hasher(", new: "simHasher(typ)(", times: 4},
	{file: "internal/runtime/maps/table.go", old: "maxTableCapacity = 1024", new: "maxTableCapacity = 8192"},

	// A garbage collection does not empty the pools, so its moment changes nothing.
	{file: "sync/pool.go", old: "runtime_registerPoolCleanup(poolCleanup)"},

	// The name of a consumer group member contains these.
	atStart("os/exec.go", "Getpid() int", "return 1"),
	atStart("os/sys.go", "Hostname() (name string, err error)", `return "sim", nil`),

	// Libraries that open their own files and sockets reach the simulator too.
	{file: "syscall/sim.go", new: syscallAdditions},
	atStart("syscall/syscall_linux.go", "Syscall(trap, a1, a2, a3 uintptr) (r1, r2 uintptr, err Errno)",
		"if simSync != nil && (trap == SYS_FSYNC || trap == SYS_FDATASYNC) { simSync(a1); return }"),
	{file: "net/sim.go", new: netAdditions},
	atStart("net/dial.go", "(d *Dialer) DialContext(ctx context.Context, network, address string) (Conn, error)",
		"if simDial != nil { return simDial(ctx, address, d.Timeout) }"),
	atStart("net/dial.go", "(lc *ListenConfig) Listen(ctx context.Context, network, address string) (Listener, error)",
		"if simListen != nil { return simListen(address) }"),
}

const runtimeAdditions = `package runtime

import (
	"math/bits"
	_ "unsafe"
)

var simOn bool

//go:linkname simState
var simState uint64

//go:linkname simulate
func simulate(f func()) {
	simOn = true
	synctestRun(f)
}

type simProcess struct {
	paused bool
	held   gQueue
}

//go:linkname simNewProcess
func simNewProcess() *simProcess { return new(simProcess) }

//go:linkname simEnter
func simEnter(p *simProcess) (left *simProcess) {
	left, getg().simOwner = getg().simOwner, p
	return left
}

//go:linkname simPause
func simPause(p *simProcess, paused bool) {
	for p.paused = paused; !paused && !p.held.empty(); {
		goready(p.held.pop(), 0)
	}
}

func simHold(gp *g) bool {
	p := gp.simOwner
	if p == nil || !p.paused || gp.bubble == nil || !gp.waitreason.isIdleInSynctest() {
		return false
	}
	p.held.pushBack(gp)
	return true
}

//go:linkname simPaused
func simPaused() bool { return getg().simOwner != nil && getg().simOwner.paused }

// simNext is wyrand.
//
//go:nosplit
func simNext() uint64 {
	simState += 0xa0761d6478bd642f
	hi, lo := bits.Mul64(simState, simState^0xe7037ed1a0b428db)
	return hi ^ lo
}
`

const timeAdditions = `package time

import "unsafe"

//go:linkname simEnter runtime.simEnter
func simEnter(process unsafe.Pointer) (left unsafe.Pointer)

//go:linkname simPaused runtime.simPaused
func simPaused() bool

func simInherit(f func()) func() {
	process := simEnter(nil)
	if simEnter(process); process == nil {
		return f
	}
	return func() {
		if simEnter(process); simPaused() {
			Sleep(1)
		}
		f()
	}
}
`

const mapsAdditions = `package maps

import (
	"internal/abi"
	"unsafe"
)

func simSameHash(typ *abi.MapType) bool { return typ.Key.Pointers() && hasAddress(typ.Key) }

func simHasher(typ *abi.MapType) func(unsafe.Pointer, uintptr) uintptr {
	if simSameHash(typ) {
		return func(unsafe.Pointer, uintptr) uintptr { return 0 }
	}
	return typ.Hasher
}

func hasAddress(t *abi.Type) bool {
	if t.Kind() != abi.Struct {
		return t.Pointers() && t.Kind() != abi.String
	}
	for _, f := range t.StructType().Fields {
		if hasAddress(f.Typ) {
			return true
		}
	}
	return false
}
`

const syscallAdditions = `package syscall

import _ "unsafe"

//go:linkname simSync
var simSync func(fd uintptr)
`

const netAdditions = `package net

import (
	"context"
	"time"
	_ "unsafe"
)

//go:linkname simDial
var simDial func(ctx context.Context, address string, timeout time.Duration) (Conn, error)

//go:linkname simListen
var simListen func(address string) (Listener, error)
`
