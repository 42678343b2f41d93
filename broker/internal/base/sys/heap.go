package sys

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// LimitHeap sets Go's memory limit to five sixths of limit, and makes the garbage collector run less often below that.
// Live data is small, and a collection slows all clients, whichever client made the garbage. The environment variables
// GOMEMLIMIT and GOGC take precedence.
func LimitHeap(limit int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 6 * 5)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// IdleMemory returns memory to the operating system while the node is idle. Otherwise the collector would keep several
// times what is in use, after a burst and also as the garbage of an idle node adds up.
type IdleMemory struct {
	allocated uint64 // bytes allocated since the process began, when Look was last called
	kept      uint64 // bytes that the process had after it last returned memory
	quiet     int    // calls of Look in a row that found the node idle
}

const (
	// quietBytes is the most that an idle node allocates between two calls of Look. Answering a scrape of its metrics
	// takes some, and 1,000 idle replicated partitions take about 17 MiB.
	quietBytes = 24 << 20
	// quietLooks is how many calls in a row must find the node idle before memory is returned.
	quietLooks = 3
	// leastGrowth is how much a node that stays idle must grow before it returns memory again. A large node must grow
	// by a sixteenth of its size instead, so that collections stay rare.
	leastGrowth = 4 << 20
)

// Look checks whether the node is idle, and returns memory if it has been for a while. Call it every ten seconds:
// between closer calls, a busy node allocates as little as an idle one.
func (m *IdleMemory) Look() {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	before := m.allocated
	m.allocated = sample[0].Value.Uint64()
	if m.allocated-before > quietBytes {
		m.quiet = 0
		return
	}
	m.quiet++
	switch {
	case m.quiet == quietLooks:
		// Pools give up their buffers only in the second collection, and each collection at most halves a stack.
		runtime.GC()
	case m.quiet < quietLooks || kept() < m.kept+max(leastGrowth, m.kept/16):
		return
	}
	debug.FreeOSMemory()
	m.kept = kept()
}

// kept returns how many bytes Go has from the operating system, and has not returned.
func kept() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64() - sample[1].Value.Uint64()
}
