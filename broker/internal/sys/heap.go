package sys

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// LimitHeap has Go keep its memory to five sixths of limit, and has the garbage collector run less often below that. The environment
// variables GOMEMLIMIT and GOGC take precedence. Live data is small, and a collection slows all clients, whichever client made the garbage.
func LimitHeap(limit int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 6 * 5)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// IdleMemory returns memory to the operating system while the node is idle. The collector would keep several times what is in use, after a
// burst and also as the garbage of an idle node adds up.
type IdleMemory struct {
	allocated uint64 // bytes allocated since the process began, when look was last called
	returned  uint64 // the same, when memory was last returned
	quiet     int    // calls of look in a row that found the node idle
}

const (
	// quietBytes is the most that an idle node allocates between two calls of look. Answering a scrape of its metrics takes some.
	quietBytes = 16 << 20
	// quietLooks is how many calls in a row must find the node idle before memory is returned.
	quietLooks = 3
	// leastGarbage is how much a node that stays idle allocates before memory is returned again. If an eighth of the live heap is more,
	// that counts, so that collections stay rare.
	leastGarbage = 4 << 20
)

// Look checks whether the node is idle. The keeper calls it every KeepInterval.
func (m *IdleMemory) Look() {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	before := m.allocated
	m.allocated = sample[0].Value.Uint64()
	if m.allocated-before > quietBytes {
		m.quiet = 0
		return
	}
	switch m.quiet++; {
	case m.quiet == quietLooks:
		runtime.GC() // pools give up their buffers only in the second collection, and each collection at most halves a stack
	case m.quiet < quietLooks || m.allocated-m.returned < max(leastGarbage, sample[1].Value.Uint64()/8):
		return
	}
	debug.FreeOSMemory()
	m.returned = m.allocated
}
