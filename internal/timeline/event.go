// Package timeline is the list of what has happened in a cluster: its events, their wording, and the bounded book in
// which each node keeps them. It does no I/O. Package recorder in broker/internal makes the events, and copies them
// between nodes.
package timeline

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// Event is one thing that has happened. It never has a secret, nor a key, subject or other part of a record. An event in
// a Book never changes.
type Event struct {
	ID   string    `json:"id"`   // unique together with Time
	Time time.Time `json:"time"` // by the clock of the node that saw it; for a change of the catalog, of its leader
	Kind Kind      `json:"kind"`
	// User is the user who made the change. It is empty if the cluster made it, or if the user is unknown.
	User string `json:"user,omitempty"`

	Name    string   `json:"name,omitempty"`    // of the stream, consumer, ACL, token, or holder of a quota
	Node    uint64   `json:"node,omitempty"`    // the node that it is about
	SeenBy  []uint64 `json:"seen_by,omitempty"` // the nodes that have reported a client or a lost connection
	Client  Client   `json:"client,omitzero"`
	Streams []Stream `json:"streams,omitempty"`
	Filters []string `json:"filters,omitempty"` // the subjects that a consumer reads, or that an ACL is about
	Holder  string   `json:"holder,omitempty"`  // the client or role whose permissions or limits have changed

	Grants bool `json:"grants,omitempty"` // the event adds an ACL other than a deny

	// Publishes and Reads say what Client does.
	Publishes bool `json:"publishes,omitempty"`
	Reads     bool `json:"reads,omitempty"`

	Detail  string   `json:"detail,omitempty"` // more words for Text, which puts them before the changes
	Changes []Change `json:"changes,omitempty"`
	Undo    []string `json:"undo,omitempty"` // arguments of the command that undoes it; none that could delete records
}

// Stream names a stream. A later stream can have the same name.
type Stream struct {
	ID   uint64 `json:"id"`
	Name string `json:"name"`
}

// Change is a setting with its values, as the command line accepts them. A setting that is not set has its
// default, and is empty if it has none.
type Change struct {
	Field  string `json:"field"`
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

// Client identifies a client across its connections.
type Client struct {
	Door string `json:"door"`           // the protocol
	Name string `json:"name,omitempty"` // what the client says about itself
	User string `json:"user,omitempty"`
	Host string `json:"host"`
}

func (c Client) String() string {
	who := fmt.Sprintf("%s client %q at %s", c.Door, c.Name, c.Host)
	if c.User != "" {
		who += fmt.Sprintf(" (user %s)", c.User)
	}
	return who
}

// UserOf returns Event.User for a client: its name, or its address if it is anonymous.
func UserOf(name string, from netip.AddrPort) string {
	if name != "" || !from.IsValid() {
		return name
	}
	return "anonymous@" + from.Addr().String()
}

// These bound the size of an event.
const (
	MostStreams = 32
	mostText    = 400  // bytes
	mostChanges = 24   // more than a stream or a quota has
	mostFilters = 1024 // bytes of all
)

// bounded returns the event, cut to its limits and without tokens.
func (e Event) bounded() Event {
	e.Time = e.Time.UTC().Truncate(time.Millisecond)
	e.User = sanitize(e.User)
	e.Name = sanitize(e.Name)
	e.Holder = sanitize(e.Holder)
	e.Detail = sanitize(e.Detail)
	e.Client.Name = sanitize(e.Client.Name)
	e.Streams = slices.Clone(e.Streams[:min(len(e.Streams), MostStreams)])
	e.Changes = slices.Clone(e.Changes[:min(len(e.Changes), mostChanges)])
	for i := range e.Changes {
		c := &e.Changes[i]
		c.Before = sanitize(c.Before)
		c.After = sanitize(c.After)
	}
	if len(strings.Join(e.Filters, " ")) > mostFilters {
		e.Filters = []string{">"} // the filters decide who sees the event; this one can only narrow that
	}
	if undo := strings.Join(e.Undo, " "); len(undo) > mostFilters || creds.HideTokens(undo) != undo {
		e.Undo = nil
	}
	return e
}

// sanitize shortens a text that a client has chosen, and hides the tokens in it.
func sanitize(s string) string {
	s = creds.HideTokens(s)
	if len(s) > mostText {
		s = s[:mostText-len("…")] + "…"
	}
	return strings.ToValidUTF8(s, "?")
}

// Differences compares two sets of settings, and returns the changes, sorted by field.
func Differences(before, after map[string]string) (all []Change) {
	for field, is := range after {
		if before[field] != is {
			all = append(all, Change{Field: field, Before: before[field], After: is})
		}
	}
	for field, was := range before {
		if _, has := after[field]; !has && was != "" {
			all = append(all, Change{Field: field, Before: was, After: ""})
		}
	}
	slices.SortFunc(all, func(a, b Change) int { return strings.Compare(a.Field, b.Field) })
	return all
}

// HasStream reports whether the event names the stream with an id.
func (e *Event) HasStream(id uint64) bool {
	return slices.ContainsFunc(e.Streams, func(s Stream) bool { return s.ID == id })
}

// HasNode reports whether the event is about a node, or was seen by it.
func (e *Event) HasNode(id uint64) bool { return e.Node == id || slices.Contains(e.SeenBy, id) }

// byTime orders events, the oldest first. All nodes get the same order.
func byTime(a, b Event) int { return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.ID, b.ID)) }
