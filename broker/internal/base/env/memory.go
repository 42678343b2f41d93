package env

// How a node divides Config.MemoryLimit. These shares bound what clients can make the node hold, so that no client can
// make it run out of memory:
//
//   - PublishMemory, HotMemory and OutboundMemory: a twelfth each, and at most 256 MiB
//   - InboundMemory: half a twelfth, as gnet's buffers grow by doubling, and at most 256 MiB; and its reserve
//   - the budgets of package memory and the connections: seven twelfths together, and the connections at most a third
//
// The rest is for the program itself and for garbage. The garbage collector keeps the heap to five sixths of the limit,
// but what is allocated while it runs comes on top.
const (
	bufferShare     = 12 // the twelfth of the list above
	connectionShare = 3  // connections count with at most MemoryLimit/connectionShare
	// InboundReserveShare makes the reserve for producers a quarter of InboundMemory, in addition to it.
	InboundReserveShare = 4

	largestBuffer = 256 << 20
	// largestBuffers is the share of MemoryLimit that the four memory settings may take together, however they are set.
	// The remaining quarter is for conversations and connections.
	largestBuffers = 0.75

	// connectionCost is the approximate memory of a connection that has only sent HELLO: the session, its logger, maps,
	// and gnet's smallest buffers.
	connectionCost = 16 << 10
	// tlsCost is about what TLS adds to that, after a client has sent a record of the largest size.
	tlsCost = 24 << 10
	// httpCost is what the goroutines and buffers of HTTP or gRPC add. tlsCost has room for that.
	httpCost = 12 << 10
	// partitionCost is twice what an idle replica costs with its goroutines, because the collector needs room too.
	partitionCost = 128 << 10
	// consumerStateCost is what the state of one consumer in one replica costs, with the descriptions of it that the
	// node makes for each health check.
	consumerStateCost = 4 << 10
	// Costs of what a client opens on a connection. A request may be a goroutine.
	ConversationCost = 1 << 10
	CursorCost       = 1 << 10
	RequestCost      = 8 << 10
	RememberedCost   = 64
	// FreeConversations is how many conversations a connection may always have, however much memory the others take.
	FreeConversations = 8
)

// memoryShare is how much of the available memory a node takes by default. It leaves room because the kernel counts its
// page cache and socket buffers against the same limit, and the heap grows between two collections.
const memoryShare = 0.75

// LeastMemory is the lowest MemoryLimit.
const LeastMemory = 32 << 20

// DefaultMemoryLimit returns the MemoryLimit of a node whose process may use this many bytes.
func DefaultMemoryLimit(available int64) int64 { return int64(float64(available) * memoryShare) }

// MaxPartitions is how many partitions a node with these settings has memory for.
func MaxPartitions(c *Config) int { return int(c.MemoryLimit / partitionCost) }

// MaxConsumerStates returns how many pairs of a consumer and a replica fit in the memory of a node with these settings.
func MaxConsumerStates(c *Config) int64 { return c.MemoryLimit / consumerStateCost }

func connectionBytes(tls bool) int64 {
	if tls {
		return connectionCost + tlsCost
	}
	return connectionCost
}

// ConnectionBytes estimates the memory of all connections, of which http speak HTTP or gRPC. The result is at most a
// third of MemoryLimit, even if a higher MaxConnections allows more connections.
func (env *Env) ConnectionBytes(http int64) int64 {
	all := env.Connections.Load()
	estimate := max(all*connectionBytes(env.Certs != nil), all*connectionCost+http*httpCost)
	return min(estimate, env.Config().MemoryLimit/connectionShare)
}

// buffers returns the sum of PublishMemory, HotMemory, OutboundMemory and InboundMemory. It is a float, because each
// may be near the largest int64.
func (c *Config) buffers() float64 {
	return float64(c.PublishMemory) + float64(c.HotMemory) + float64(c.OutboundMemory) + float64(c.InboundMemory)
}

// SmallPart is how many bytes of an incomplete frame the node buffers for any connection, however much it buffers for
// all connections together.
func (c *Config) SmallPart() int64 {
	return min(max(c.InboundMemory/2/int64(c.MaxConnections), 512), 64<<10)
}

// sessionBacklog is the upper limit of Config.Backlog.
const sessionBacklog = 16 << 20

// Backlog is how many bytes may wait for one client, unsent or being read, before the node pauses its cursors and
// refuses its requests.
func (c *Config) Backlog() int64 { return min(sessionBacklog, c.OutboundMemory/4) }

// LargeUnsent is how many unsent bytes end a connection when the unsent bytes of all clients exceed 1.5 times
// OutboundMemory.
const LargeUnsent = 256 << 10

// MostUnsent returns how many unsent bytes end a connection, given the total unsent bytes of all clients.
//
// The node reads ahead up to Config.Backlog for a client, so only a client that keeps sending requests without reading
// the answers reaches twice that. As the total grows, the limit falls, so the clients with the most unsent bytes are
// disconnected first. Above twice OutboundMemory, the limit is one connection's share of half of it. So many clients
// with a little each cannot make the node hold more than 2.5 times OutboundMemory.
func (c *Config) MostUnsent(total int64) int64 {
	switch {
	case total > 2*c.OutboundMemory:
		return min(max(c.OutboundMemory/2/int64(c.MaxConnections), 4<<10), LargeUnsent)
	case total > c.OutboundMemory*3/2: // reading for clients that have nothing unsent does not reach this: see mayRead
		return LargeUnsent
	}
	return 2 * c.Backlog()
}
