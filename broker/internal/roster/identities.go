package roster

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Name returns the name that the client gives itself; "" for a nil client.
func (c *Client) Name() string {
	if c == nil {
		return ""
	}
	return c.name
}

// Identities yields the identity of each connected client.
func (r *Roster) Identities(yield func(*auth.Identity) bool) {
	for _, c := range r.all() {
		if !yield(&c.identity) {
			return
		}
	}
}

// Hosts returns the hosts of the connected clients, up to a limit.
func (r *Roster) Hosts(most int) []netip.Addr {
	hosts := make(map[netip.Addr]bool)
	for id := range r.Identities {
		if hosts[id.Remote.Addr()] = true; len(hosts) == most {
			break
		}
	}
	return slices.Collect(maps.Keys(hosts))
}

// MostConnected returns the client with most connections, and how many. It ignores a number at the end of a name,
// which libraries add for each instance.
func (r *Roster) MostConnected() (holder diagnose.Sender, most int) {
	counts := make(map[diagnose.Sender]int)
	for _, c := range r.all() {
		from := diagnose.Sender{User: c.identity.Name, Host: c.identity.Remote.Addr().String(), Door: c.door, Name: strings.TrimRight(c.name, "0123456789")}
		if counts[from]++; counts[from] > most {
			holder, most = from, counts[from]
		}
	}
	return holder, most
}

// shortened returns a copy of the first bytes of a client's text, as UTF-8.
func shortened(text string, most int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), most)], ""))
}
