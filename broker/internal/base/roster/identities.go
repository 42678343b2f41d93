package roster

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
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
		hosts[id.Remote.Addr()] = true
		if len(hosts) == most {
			break
		}
	}
	return slices.Collect(maps.Keys(hosts))
}

// sender identifies the application of a client. It leaves out a number at the end of the name, which libraries add for
// each instance.
func (c *Client) sender() diagnose.Sender {
	return diagnose.Sender{
		User: c.identity.Name,
		Host: c.identity.Remote.Addr().String(),
		Door: c.protocol,
		Name: strings.TrimRight(c.name, "0123456789"),
	}
}

// Busiest returns the application that causes more than 60 % of the traffic, or the zero value.
func (r *Roster) Busiest(now time.Time) diagnose.BusyClient {
	rates := make(map[diagnose.Sender]diagnose.BusyClient)
	total := 0.0
	const withUses = false
	for _, c := range r.all() {
		info := c.describe(0, now, withUses)
		if info.Published.ByteRate+info.Read.ByteRate > 0 {
			from := c.sender()
			rates[from] = diagnose.BusyClient{
				Sender:    from,
				Publishes: rates[from].Publishes + info.Published.ByteRate,
				Reads:     rates[from].Reads + info.Read.ByteRate,
			}
			total += info.Published.ByteRate + info.Read.ByteRate
		}
	}
	for _, one := range rates {
		if one.Publishes+one.Reads > 0.6*total { // a publisher and its reader have half each
			return one
		}
	}
	return diagnose.BusyClient{}
}

// MostConnected returns the client with most connections, and how many.
func (r *Roster) MostConnected() (holder diagnose.Sender, most int) {
	counts := make(map[diagnose.Sender]int)
	for _, c := range r.all() {
		from := c.sender()
		counts[from]++
		if counts[from] > most {
			holder = from
			most = counts[from]
		}
	}
	return holder, most
}

// shortened returns a copy of the first bytes of a client's text, as UTF-8.
func shortened(text string, most int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), most)], ""))
}
