package broker

import (
	"math"
	"os"
	"path"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
)

// How a node divides Config.MemoryLimit. These shares bound what clients can make the node hold, so that no client can end the process:
//
//   - PublishMemory, HotMemory and OutboundMemory: a twelfth each, and at most 256 MiB
//   - InboundMemory: half a twelfth, as gnet's buffers grow by doubling, and at most 256 MiB
//   - the budgets of package quota, which has conversations and all that clients of the other protocols keep
//   - connections: an eighth
//
// The rest is for the program itself and for garbage. The garbage collector keeps the heap to five sixths of the limit, but what is
// allocated while it runs comes on top.
const (
	bufferShare     = 12
	connectionShare = 8

	largestBuffer = 256 << 20
	// largestBuffers is how much of MemoryLimit the four memory settings may take together, however they are set. The remaining quarter is
	// for conversations and connections.
	largestBuffers = 0.75

	// connectionCost is about what a connection costs that has only sent HELLO: the session, its logger, maps, and gnet's buffers of the
	// smallest size.
	connectionCost = 16 << 10
	// tlsCost is about what TLS adds to that, after a client has sent a record of the largest size.
	tlsCost = 24 << 10
	// Costs of what a client opens on a connection. A request may be a goroutine.
	conversationCost = 1 << 10
	cursorCost       = 1 << 10
	requestCost      = 8 << 10
	rememberedCost   = 64
	// freeConversations is how many conversations a connection may always have, however much memory the others take.
	freeConversations = 8
)

// memoryShare is how much of the available memory a node takes by default. The kernel counts its page cache and socket buffers against the
// same limit, and the heap grows between two collections.
const memoryShare = 0.75

// availableMemory is how many bytes this process may use: the memory of the machine, or the limit of the smallest cgroup that it is in. The
// first call decides.
var availableMemory = sync.OnceValue(func() int64 {
	b, _ := os.ReadFile("/proc/self/cgroup") // missing on other systems than Linux
	return min(machineMemory(), cgroupLimit("/sys/fs/cgroup", string(b)))
})

// cgroupLimit is the smallest limit of the cgroups that membership (/proc/self/cgroup) names, and of their parents. A limit that cannot be
// read counts as none: the files may be elsewhere, or a container may see only its own.
func cgroupLimit(root, membership string) int64 {
	least := int64(math.MaxInt64)
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, ok := strings.Cut(rest, ":")
		if !ok {
			continue
		}
		var bases []string
		file := "memory.max"
		switch {
		case controllers == "": // version 2
			bases = []string{root, path.Join(root, "unified")}
		case strings.Contains(","+controllers+",", ",memory,"):
			bases, file = []string{path.Join(root, "memory")}, "memory.limit_in_bytes"
		}
		for _, base := range bases {
			for at := path.Join("/", group); ; at = path.Dir(at) {
				if b, err := os.ReadFile(path.Join(base, at, file)); err == nil {
					if n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64); err == nil && n > 0 {
						least = min(least, n)
					}
				}
				if at == "/" {
					break
				}
			}
		}
	}
	return least
}

// buffers is the sum of PublishMemory, HotMemory, OutboundMemory and InboundMemory. It is a float, as each may be near the largest int64.
func (c *Config) buffers() float64 {
	return float64(c.PublishMemory) + float64(c.HotMemory) + float64(c.OutboundMemory) + float64(c.InboundMemory)
}

// limitHeap has Go keep its memory to five sixths of limit, and has the garbage collector run less often below that. The environment
// variables GOMEMLIMIT and GOGC take precedence. Live data is small, and a collection slows all clients, whichever client made the garbage.
func limitHeap(limit int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 6 * 5)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// countState brings the node's count of the memory of conversations up to date with this session's.
func (s *session) countState() {
	now := int64(len(s.conversations)*conversationCost + s.cursors*cursorCost + s.remembered*rememberedCost + s.requests*requestCost)
	s.node.memory.State.Add(now - s.stateBytes)
	s.stateBytes = now
}

// smallPart is how many bytes of an unfinished frame any connection may have waiting, however much waits on all connections together.
func (c *Config) smallPart() int64 {
	return min(max(c.InboundMemory/2/int64(c.MaxConnections), 512), 64<<10)
}

// sessionBacklog is how many unsent bytes of one client cause the node to refuse its requests, at most.
const sessionBacklog = 16 << 20

// backlog is how many bytes may wait for one client, unsent or being read, before its cursors stop and its requests are refused.
func (c *Config) backlog() int64 { return min(sessionBacklog, c.OutboundMemory/4) }

// idleMemory returns memory to the operating system when the node becomes idle. After a burst, the collector would keep several times what
// is in use.
type idleMemory struct {
	allocated uint64 // bytes allocated since the process began, when look was last called
	quiet     int    // calls of look in a row that found the node idle
}

const (
	// quietBytes is the most that an idle node allocates between two calls of look. Answering a scrape of its metrics takes some.
	quietBytes = 16 << 20
	// quietLooks is how many calls in a row must find the node idle before memory is returned.
	quietLooks = 3
)

// look checks whether the node is idle. The keeper calls it every KeepInterval.
func (m *idleMemory) look() {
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
