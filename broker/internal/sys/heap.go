package sys

import (
	"os"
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

// IdleMemory returns memory to the operating system when the node becomes idle. After a burst, the collector would keep several times what
// is in use.
type IdleMemory struct {
	allocated uint64 // bytes allocated since the process began, when look was last called
	quiet     int    // calls of look in a row that found the node idle
}

const (
	// quietBytes is the most that an idle node allocates between two calls of look. Answering a scrape of its metrics takes some.
	quietBytes = 16 << 20
	// quietLooks is how many calls in a row must find the node idle before memory is returned.
	quietLooks = 3
)

// Look checks whether the node is idle. The keeper calls it every KeepInterval.
func (m *IdleMemory) Look() {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	before := m.allocated
	m.allocated = sample[0].Value.Uint64()
	if m.allocated-before > quietBytes {
		m.quiet = 0
	} else if m.quiet++; m.quiet == quietLooks {
		debug.FreeOSMemory()
	}
}
