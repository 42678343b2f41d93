package monitor

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Counts has the figures of one server since its start. It is safe for concurrent use.
type Counts struct {
	start   time.Time
	process process

	mu       sync.Mutex // guards the fields below
	clients  map[*Client]struct{}
	accepted uint64
	slow     uint64  // clients that have left after TooSlow
	gone     traffic // of the clients that have left
}

// NewCounts returns the Counts of a server that starts now.
func NewCounts() *Counts { return &Counts{start: time.Now(), clients: make(map[*Client]struct{})} }

// Client counts the messages of one connection. A nil Client counts nothing.
type Client struct {
	id    uint64
	start time.Time
	usage func() (subscriptions int, unsent int64)
	slow  atomic.Bool

	in  counter
	_   [64]byte // other goroutines count what the client gets, so the counters do not share a cache line
	out counter
}

type counter struct{ messages, bytes atomic.Uint64 }

func (c *counter) add(bytes int) {
	c.messages.Add(1)
	c.bytes.Add(uint64(bytes))
}

// Add begins to count a connection. usage returns its number of subscriptions, and its unsent bytes.
// The caller calls Remove when the connection ends.
func (all *Counts) Add(id uint64, usage func() (subscriptions int, unsent int64)) *Client {
	c := &Client{id: id, start: time.Now(), usage: usage}
	all.mu.Lock()
	defer all.mu.Unlock()
	all.clients[c] = struct{}{}
	all.accepted++
	return c
}

// Remove ends the count of a connection. Its messages stay in the totals.
func (all *Counts) Remove(c *Client) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.clients, c)
	all.gone.add(c.traffic())
	if c.slow.Load() {
		all.slow++
	}
}

// TooSlow notes that the server disconnects the client because it does not read.
func (c *Client) TooSlow() {
	if c != nil {
		c.slow.Store(true)
	}
}

// Sent counts a message from the client. bytes is the size of its headers and data.
func (c *Client) Sent(bytes int) {
	if c != nil {
		c.in.add(bytes)
	}
}

// Got counts a message to the client.
func (c *Client) Got(bytes int) {
	if c != nil {
		c.out.add(bytes)
	}
}

type traffic struct {
	InMessages  uint64 `json:"in_msgs"`
	OutMessages uint64 `json:"out_msgs"`
	InBytes     uint64 `json:"in_bytes"`
	OutBytes    uint64 `json:"out_bytes"`
}

func (c *Client) traffic() traffic {
	return traffic{
		InMessages:  c.in.messages.Load(),
		OutMessages: c.out.messages.Load(),
		InBytes:     c.in.bytes.Load(),
		OutBytes:    c.out.bytes.Load(),
	}
}

func (t *traffic) add(more traffic) {
	t.InMessages += more.InMessages
	t.OutMessages += more.OutMessages
	t.InBytes += more.InBytes
	t.OutBytes += more.OutBytes
}

// connection is a client in /connz.
type connection struct {
	ID            uint64    `json:"cid"`
	Start         time.Time `json:"start"`
	Uptime        string    `json:"uptime"`
	Unsent        int64     `json:"pending_bytes"`
	Subscriptions int       `json:"subscriptions"`
	traffic

	client *Client
}

// totals are the clients in /varz.
type totals struct {
	Connections   int    `json:"connections"`
	Accepted      uint64 `json:"total_connections"`
	Subscriptions int    `json:"subscriptions"`
	Slow          uint64 `json:"slow_consumers"`
	traffic
}

// measure returns the clients, oldest first, and their totals.
func (all *Counts) measure() ([]connection, totals) {
	all.mu.Lock()
	sum := totals{Connections: len(all.clients), Accepted: all.accepted, Slow: all.slow, traffic: all.gone}
	each := make([]connection, 0, len(all.clients))
	for c := range all.clients { // under the lock, so that a total never falls
		each = append(each, connection{
			ID:      c.id,
			Start:   c.start.UTC(),
			Uptime:  uptime(c.start),
			traffic: c.traffic(),
			client:  c,
		})
	}
	all.mu.Unlock()
	for i := range each {
		c := &each[i]
		c.Subscriptions, c.Unsent = c.client.usage()
		sum.Subscriptions += c.Subscriptions
		sum.add(c.traffic)
	}
	slices.SortFunc(each, func(a, b connection) int { return cmp.Compare(a.ID, b.ID) })
	return each, sum
}

func uptime(start time.Time) string { return time.Since(start).Truncate(time.Second).String() }
