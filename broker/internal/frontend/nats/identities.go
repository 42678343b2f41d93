package nats

import (
	"encoding/json"

	"github.com/tidewire/tidewire/internal/auth"
)

// On a route, each subscription has the identity of its client, as JSON.
//
// The groups of a JWT can have 32 KiB, and a client can have 65,536 subscriptions. So a route carries the groups once,
// and both of its ends remember them by the client's name. Later identities have "=" in their place.

const (
	sameGroups = "="
	// maxRouteNames is how many names an identityTable holds. A full table is cleared, which both ends of the route do at
	// the same identity.
	maxRouteNames = 256
)

// identityTable remembers the groups of each client name, at the sending or the receiving end of a route. It must see all
// identities in the order in which the route carries them. The zero value is ready. It is not safe for concurrent use.
type identityTable struct{ groups map[string]string }

// encode returns the bytes of the next identity.
func (t *identityTable) encode(id auth.Identity) []byte {
	if id.WithGroups != "" && t.groups[id.Name] == id.WithGroups {
		id.WithGroups = sameGroups
	} else {
		t.remember(&id)
	}
	b, _ := json.Marshal(id) // its fields always encode
	return b
}

// decode returns the next identity. ok is false if b has none.
func (t *identityTable) decode(b []byte) (id auth.Identity, ok bool) {
	if len(b) == 0 || json.Unmarshal(b, &id) != nil {
		return id, false
	}
	if id.WithGroups == sameGroups {
		id.WithGroups = t.groups[id.Name]
	} else {
		t.remember(&id)
	}
	return id, true
}

func (t *identityTable) remember(id *auth.Identity) {
	if id.WithGroups == "" {
		return
	}
	if t.groups == nil || len(t.groups) >= maxRouteNames {
		t.groups = make(map[string]string)
	}
	t.groups[id.Name] = id.WithGroups
}
