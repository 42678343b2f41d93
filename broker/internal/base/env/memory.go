package env

// How a node divides Config.MemoryLimit. These shares bound what clients can make the node hold, so that no client can end the process:
//
//   - PublishMemory, HotMemory and OutboundMemory: a twelfth each, and at most 256 MiB
//   - InboundMemory: half a twelfth, as gnet's buffers grow by doubling, and at most 256 MiB; and its reserve
//   - the budgets of package memory and the connections: seven twelfths together, and the connections at most a third
//
// The rest is for the program itself and for garbage. The garbage collector keeps the heap to five sixths of the limit, but what is
// allocated while it runs comes on top.
const (
	bufferShare     = 12
	connectionShare = 3
	// InboundReserveShare makes the reserve for producers a quarter of InboundMemory, in addition to it.
	InboundReserveShare = 4

	largestBuffer = 256 << 20
	// largestBuffers is how much of MemoryLimit the four memory settings may take together, however they are set. The remaining quarter is
	// for conversations and connections.
	largestBuffers = 0.75

	// connectionCost is about what a connection costs that has only sent HELLO: the session, its logger, maps, and gnet's buffers of the
	// smallest size.
	connectionCost = 16 << 10
	// tlsCost is about what TLS adds to that, after a client has sent a record of the largest size.
	tlsCost = 24 << 10
	// httpCost is what the goroutines and buffers of HTTP or gRPC add. tlsCost has room for that.
	httpCost = 12 << 10
	// partitionCost is twice what an idle replica costs with its goroutines, because the collector needs room too.
	partitionCost = 128 << 10
	// Costs of what a client opens on a connection. A request may be a goroutine.
	ConversationCost = 1 << 10
	CursorCost       = 1 << 10
	RequestCost      = 8 << 10
	RememberedCost   = 64
	// FreeConversations is how many conversations a connection may always have, however much memory the others take.
	FreeConversations = 8
)

// memoryShare is how much of the available memory a node takes by default. The kernel counts its page cache and socket buffers against the
// same limit, and the heap grows between two collections.
const memoryShare = 0.75

// LeastMemory is the lowest MemoryLimit.
const LeastMemory = 32 << 20

// DefaultMemoryLimit returns the MemoryLimit of a node whose process may use so many bytes.
func DefaultMemoryLimit(available int64) int64 { return int64(float64(available) * memoryShare) }

// MaxPartitions is how many partitions a node with these settings has memory for.
func MaxPartitions(c *Config) int { return int(c.MemoryLimit / partitionCost) }

func connectionBytes(tls bool) int64 {
	if tls {
		return connectionCost + tlsCost
	}
	return connectionCost
}

// ConnectionBytes returns with how many bytes the connections count, of which so many speak HTTP or gRPC. Those that
// only a higher MaxConnections allows do not count.
func (env *Env) ConnectionBytes(http int64) int64 {
	all := env.Connections.Load()
	return min(max(all*connectionBytes(env.Certs != nil), all*connectionCost+http*httpCost), env.Config().MemoryLimit/connectionShare)
}

// buffers is the sum of PublishMemory, HotMemory, OutboundMemory and InboundMemory. It is a float, as each may be near the largest int64.
func (c *Config) buffers() float64 {
	return float64(c.PublishMemory) + float64(c.HotMemory) + float64(c.OutboundMemory) + float64(c.InboundMemory)
}

// SmallPart is how many bytes of an unfinished frame any connection may have waiting, however much waits on all connections together.
func (c *Config) SmallPart() int64 {
	return min(max(c.InboundMemory/2/int64(c.MaxConnections), 512), 64<<10)
}

// sessionBacklog is how many unsent bytes of one client cause the node to refuse its requests, at most.
const sessionBacklog = 16 << 20

// Backlog is how many bytes may wait for one client, unsent or being read, before its cursors stop and its requests are refused.
func (c *Config) Backlog() int64 { return min(sessionBacklog, c.OutboundMemory/4) }

// LargeUnsent is how many unsent bytes end a connection when all clients together have left half more than
// OutboundMemory.
const LargeUnsent = 256 << 10

// MostUnsent is how many unsent bytes end a connection when all clients together have left total. The node reads ahead up to
// Config.Backlog for a client, so only answers to a client that keeps asking, and does not read, reach twice that. In a full node the
// clients with much unsent go first. At twice OutboundMemory, those go that have more than their share of half of it: so many clients with
// a little each cannot make the node hold more than 2.5 times OutboundMemory.
func (c *Config) MostUnsent(total int64) int64 {
	switch {
	case total > 2*c.OutboundMemory:
		return min(max(c.OutboundMemory/2/int64(c.MaxConnections), 4<<10), LargeUnsent)
	case total > c.OutboundMemory*3/2: // reading for clients that have nothing unsent does not reach this: see mayRead
		return LargeUnsent
	}
	return 2 * c.Backlog()
}
