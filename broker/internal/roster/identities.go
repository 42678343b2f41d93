package roster

import (
	"strings"

	"github.com/tidewire/tidewire/auth"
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

// shortened returns a copy of the first bytes of a client's text, as UTF-8.
func shortened(text string, most int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), most)], ""))
}
