package roster

import (
	"crypto/rand"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Roster has the clients of one node. The zero value is ready. Its methods are safe for concurrent use.
type Roster struct {
	mu      sync.Mutex         // guards clients. Event loops take it, so it is held only to change or copy the map
	clients map[string]*Client // by key

	Publishers Publishers
	Visitors   Visitors
	ShortLived failures.Book // the connections that ended soon after they began
}

// Disconnected is the last error of a client that an operator disconnects.
var Disconnected = &wire.Error{Code: wire.CodeDisconnected, Bits: wire.ErrorRetriable,
	Message: "an operator has disconnected this client: connect again; records that have no answer yet may still be stored"}

// The id of a client is the number of its node, a hyphen and a key. The key is random, so that neither a restart nor an
// old copy of a node's data repeats it.
const keyLength = 10 // of base32: 50 bits

func idPrefix(node uint64) string { return strconv.FormatUint(node, 10) + "-" }

// NodeOf returns the node that an id names. ok is false if the text is no id.
func NodeOf(id string) (node uint64, ok bool) {
	number, key, _ := strings.Cut(id, "-")
	node, err := strconv.ParseUint(number, 10, 64)
	validKey := len(key) == keyLength && strings.Trim(key, "abcdefghijklmnopqrstuvwxyz234567") == ""
	return node, err == nil && id == idPrefix(node)+key && validKey
}

// Add adds a client. name is what the client says about itself. disconnect ends the connection: the roster calls it at
// most once, from any goroutine, and it must not block.
func (r *Roster) Add(protocol string, id auth.Identity, name string, disconnect func()) *Client {
	now := time.Now()
	id.WithGroups = "" // lists do not show the groups, and they can have 32 KiB
	c := &Client{
		roster:     r,
		key:        strings.ToLower(rand.Text()[:keyLength]),
		protocol:   protocol,
		identity:   id,
		since:      now,
		active:     now,
		disconnect: disconnect,
		name:       shortened(name, maxNameBytes),
	}
	for i := range c.samples {
		c.samples[i].at = now
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clients == nil {
		r.clients = make(map[string]*Client)
	}
	r.clients[c.key] = c
	return c
}

func (r *Roster) all() []*Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(make([]*Client, 0, len(r.clients)), maps.Values(r.clients))
}

// Sample notes the counters of all clients. Rates and idle times come from the samples, so counting needs no clock.
func (r *Roster) Sample(now time.Time) {
	for _, c := range r.all() {
		c.sample(now)
	}
	r.Visitors.review(now)
}

// Query selects clients. An empty field selects all. An older node ignores a field that it does not know, and would
// disconnect too many clients. So a new field that narrows a disconnect needs a new kind of request between nodes.
type Query struct {
	IDs      []string `json:"ids,omitempty"`
	Node     uint64   `json:"node,omitempty"`
	User     string   `json:"user,omitempty"`
	Door     string   `json:"door,omitempty"`     // the protocol
	Stream   string   `json:"stream,omitempty"`   // the client has used this stream
	Subjects []string `json:"subjects,omitempty"` // of Stream; a use of one of them counts too
	After    string   `json:"after,omitempty"`    // only ids that sort after this one

	Limit      int  `json:"limit"`                // how many clients the answer describes at most
	Uses       bool `json:"uses,omitempty"`       // the answer has their uses
	Disconnect bool `json:"disconnect,omitempty"` // the node disconnects all selected clients, whatever Limit is
}

// Concerns reports whether the query can select clients of a node.
func (q *Query) Concerns(node uint64) bool {
	return (q.Node == 0 || q.Node == node) &&
		(len(q.IDs) == 0 || slices.ContainsFunc(q.IDs, func(id string) bool { return strings.HasPrefix(id, idPrefix(node)) }))
}

// selects reports whether the query selects a client with this id.
func (q *Query) selects(c *Client, id string) bool {
	if id <= q.After {
		return false
	}
	otherID := len(q.IDs) > 0 && !slices.Contains(q.IDs, id)
	otherUser := q.User != "" && q.User != c.identity.Name
	otherProtocol := q.Door != "" && q.Door != c.protocol
	if otherID || otherUser || otherProtocol {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return q.Stream == "" || slices.ContainsFunc(c.uses, func(u Use) bool {
		if u.Stream != "" {
			return u.Stream == q.Stream
		}
		return slices.ContainsFunc(q.Subjects, func(s string) bool { return wire.Overlap(s, u.Subject) })
	})
}

// Answer is what one node, or all, have found for a query.
type Answer struct {
	Clients []Info `json:"clients"` // the first Query.Limit, by id
	Count   int    `json:"count"`   // of all selected clients

	// Silent lists the nodes that have not answered, so their clients are missing. Only the node that asks sets it.
	Silent []uint64 `json:"-"`
}

// Answer answers a query for the node with this number.
func (r *Roster) Answer(node uint64, q *Query, now time.Time) (a Answer) {
	prefix := idPrefix(node)
	selected := slices.DeleteFunc(r.all(), func(c *Client) bool { return !q.selects(c, prefix+c.key) })
	slices.SortFunc(selected, func(a, b *Client) int { return strings.Compare(a.key, b.key) })
	for _, c := range selected {
		if q.Disconnect {
			if !c.Remove() {
				continue
			}
			c.disconnect()
		}
		a.Count++
		if len(a.Clients) < q.Limit {
			a.Clients = append(a.Clients, c.describe(node, now, q.Uses))
		}
	}
	return a
}
