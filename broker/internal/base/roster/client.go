package roster

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// The protocols that a client can use.
const (
	Native = "native"
	NATS   = "nats"
	GRPC   = "grpc"
	HTTP   = "http"
	Kafka  = "kafka"
)

// Protocols lists them all.
var Protocols = []string{Native, NATS, GRPC, HTTP, Kafka}

// Client is one connection of a client. Its methods are safe for concurrent use.
type Client struct {
	// These never change.
	roster         *Roster
	key            string // the id without the number of the node
	protocol, name string
	identity       auth.Identity
	since          time.Time
	disconnect     func()

	published counter
	_         [64]byte // other goroutines may count what the client reads, so the counters do not share a cache line
	read      counter

	mu              sync.Mutex // guards the fields below; never held for long
	samples         [samples]sample
	active          time.Time // of the last sample that found new records; since, if none has
	uses            []Use     // what the client has published to or read from; see Note
	usesTruncated   bool      // a use did not fit into uses
	attributedBytes uint64    // the published bytes that were already added to Roster.Publishers
}

type counter struct{ records, bytes atomic.Uint64 }

// Published counts records that the client has sent. It takes no lock and allocates nothing.
func (c *Client) Published(records, bytes int) {
	if c != nil {
		c.published.add(records, bytes)
	}
}

// Read counts records that the node sends to the client. It takes no lock and allocates nothing.
func (c *Client) Read(records, bytes int) {
	if c != nil {
		c.read.add(records, bytes)
	}
}

func (c *counter) add(records, bytes int) {
	if records > 0 {
		c.records.Add(uint64(records))
		c.bytes.Add(uint64(bytes))
	}
}

// Use is something that a client has done on its connection. The admin API has a message of that name, which explains
// the fields.
type Use struct {
	Kind     string `json:"kind"`
	Stream   string `json:"stream,omitempty"`
	Subject  string `json:"subject,omitempty"`
	Consumer string `json:"consumer,omitempty"`
}

// The kinds of uses.
const (
	Publish   = "publish"
	Subscribe = "subscribe"
	Consume   = "consume"
	Fetch     = "fetch"
)

// These limit the memory of a client.
const (
	maxUses      = 32
	maxUseBytes  = 512 // of the texts of one use
	maxNameBytes = 256
)

// Note remembers a use that the node has allowed. It copies the texts. It takes a lock, so a front end calls it for a
// request, not for each record.
func (c *Client) Note(u Use) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case slices.Contains(c.uses, u):
	case len(c.uses) == maxUses || len(u.Stream)+len(u.Subject)+len(u.Consumer) > maxUseBytes:
		c.usesTruncated = true
	default:
		c.uses = append(c.uses, Use{
			Kind:     strings.Clone(u.Kind),
			Stream:   strings.Clone(u.Stream),
			Subject:  strings.Clone(u.Subject),
			Consumer: strings.Clone(u.Consumer),
		})
	}
}

// Remove takes the client off the roster. It returns false if the client was not there any more.
func (c *Client) Remove() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	c.updatePublishersLocked(time.Now())
	const closing = true
	c.updateVisitorLocked(time.Now(), closing)
	c.mu.Unlock()
	r := c.roster
	r.mu.Lock()
	_, there := r.clients[c.key]
	delete(r.clients, c.key)
	r.mu.Unlock()
	if there && time.Since(c.since) < diagnose.FailureStep && c.protocol != HTTP {
		r.ShortLived.Add(diagnose.Failure{
			Kind:     diagnose.ShortLived,
			Protocol: c.protocol,
			User:     c.identity.Name,
			Client:   c.identity.Remote.Addr().String(),
			Words:    c.name,
		})
	}
	return there
}

// A rate is the difference between the counters now and in the oldest sample. The node takes a sample every five
// seconds, as for streams.
const (
	samples = 3
	// minRateWindow is the least time over which a rate is taken, so that the first records of a new client do not count
	// as a high rate.
	minRateWindow = 5 * time.Second
)

// sample has the counters of a client at one time.
type sample struct {
	at              time.Time
	published, read amount
}

type amount struct{ records, bytes uint64 }

func (c *counter) load() amount { return amount{records: c.records.Load(), bytes: c.bytes.Load()} }

// measureLocked returns the counters, and whether they have changed since the newest sample.
func (c *Client) measureLocked(now time.Time) (s sample, changed bool) {
	s = sample{at: now, published: c.published.load(), read: c.read.load()}
	newest := &c.samples[samples-1]
	return s, s.published != newest.published || s.read != newest.read
}

// sample adds a sample, and drops the oldest.
func (c *Client) sample(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, changed := c.measureLocked(now)
	if changed {
		c.active = now
	}
	c.updatePublishersLocked(now)
	const closing = false
	c.updateVisitorLocked(now, closing)
	copy(c.samples[:], c.samples[1:])
	c.samples[samples-1] = s
}

// Info describes a client to other nodes. The message Client of the admin API explains the fields.
type Info struct {
	ID        string        `json:"id"`
	Node      uint64        `json:"node"`
	Door      string        `json:"door"`
	Name      string        `json:"name,omitempty"`
	Identity  auth.Identity `json:"identity"`
	Since     time.Time     `json:"since"`
	Idle      time.Duration `json:"idle,omitempty"`
	Published Traffic       `json:"published,omitzero"`
	Read      Traffic       `json:"read,omitzero"`
	Uses      []Use         `json:"uses,omitempty"`
	MoreUses  bool          `json:"more_uses,omitempty"`
}

// Traffic is what a client has published or read. Rates are for one second.
type Traffic struct {
	Records    uint64  `json:"records"`
	Bytes      uint64  `json:"bytes"`
	RecordRate float64 `json:"record_rate"`
	ByteRate   float64 `json:"byte_rate"`
}

// describe returns the Info of the client, which is connected to the node with this number.
func (c *Client) describe(node uint64, now time.Time, withUses bool) Info {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, changed := c.measureLocked(now)
	oldest := &c.samples[0]
	seconds := max(now.Sub(oldest.at), minRateWindow).Seconds()
	traffic := func(is, was amount) Traffic {
		return Traffic{
			Records:    is.records,
			Bytes:      is.bytes,
			RecordRate: float64(is.records-was.records) / seconds,
			ByteRate:   float64(is.bytes-was.bytes) / seconds,
		}
	}
	info := Info{
		ID:        idPrefix(node) + c.key,
		Node:      node,
		Door:      c.protocol,
		Name:      c.name,
		Identity:  c.identity,
		Since:     c.since,
		Published: traffic(s.published, oldest.published),
		Read:      traffic(s.read, oldest.read),
	}
	if !changed {
		info.Idle = max(now.Sub(c.active), 0)
	}
	if withUses {
		info.Uses = slices.Clone(c.uses)
		info.MoreUses = c.usesTruncated
	}
	return info
}
