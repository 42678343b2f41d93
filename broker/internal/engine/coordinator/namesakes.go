package coordinator

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/internal/auth"
)

// Two teams may choose the same name for their groups. Clients with that name are in one group if they share a topic or
// an identity. Otherwise they share no partition and no offset, so they get separate groups, which cannot disturb each
// other. Such groups are namesakes, and the coordinator tells them apart by their keys.

// NewKey returns the key for a new group with a name. A name has no slash.
func (c *Coordinator) NewKey(name string) string { return name + "/" + c.unique() }

// nameOf returns the group name in a key.
func nameOf(key string) string {
	name, _, _ := strings.Cut(key, "/")
	return name
}

// Names yields the names of all groups.
func (c *Coordinator) Names() iter.Seq[string] { return maps.Keys(c.named) }

// Keys returns the keys of the groups with this name that have members.
func (c *Coordinator) Keys(name string) []string {
	return c.keys(name, func(g *group) bool { return len(g.members) > 0 })
}

// Subscribed returns the keys of the groups with this name that subscribe to any of the topics.
func (c *Coordinator) Subscribed(name string, topics ...string) []string {
	return c.keys(name, func(g *group) bool { return g.subscribes(topics) })
}

// Related returns the keys of the groups to which a client with this identity and these topics belongs.
func (c *Coordinator) Related(name, owner string, topics []string) []string {
	return c.keys(name, func(g *group) bool { return g.subscribes(topics) || g.hasOwner(owner) })
}

// KeyOf returns the key of the group with this name that has issued the member id, or "".
func (c *Coordinator) KeyOf(name, member string) string {
	for _, g := range c.named[name] {
		if _, invited := g.invited[member]; invited || g.byID[member] != nil {
			return g.key
		}
	}
	return ""
}

// WithInstance returns the keys of the groups with this name that have a static member with this instance id.
func (c *Coordinator) WithInstance(name, instance string) []string {
	return c.keys(name, func(g *group) bool { return g.static[instance] != nil })
}

func (c *Coordinator) keys(name string, wanted func(*group) bool) (keys []string) {
	for _, g := range c.named[name] {
		if wanted(g) {
			keys = append(keys, g.key)
		}
	}
	return keys
}

// Owners returns the identities of the members of a group, by name. The group must exist.
func (c *Coordinator) Owners(group string) map[string]auth.Identity {
	owners := make(map[string]auth.Identity)
	for _, m := range c.groups[group].members {
		owners[m.request.Owner.Name] = m.request.Owner
	}
	return owners
}

// HasOwner reports whether a group has given a member id to a client with this identity.
func (c *Coordinator) HasOwner(group, owner string) bool {
	g := c.groups[group]
	return g != nil && g.hasOwner(owner)
}

// Merge moves the members of the group from to its namesake into, and starts a rebalance. Both must have members.
func (c *Coordinator) Merge(now time.Time, into, from string) error {
	g := c.groups[into]
	other := c.groups[from]
	common := func(p Protocol) bool { return g.allOffer(p.Name, nil) && other.allOffer(p.Name, nil) }
	switch {
	case len(g.members)+len(g.invited)+len(other.members) > MaxMembers:
		return kerr.GroupMaxSizeReached
	case g.protocolType != other.protocolType || !slices.ContainsFunc(g.members[0].request.Protocols, common):
		return kerr.InconsistentGroupProtocol
	case slices.ContainsFunc(other.members, func(m *member) bool { return g.static[m.request.Instance] != nil }):
		// Both groups have a static member with the same instance id, and one group can hold only one of them.
		return kerr.FencedInstanceID
	}
	other.rebalance(now)
	for _, m := range other.members {
		// The member does not know of the merge, so its requests must pass with the generation that it has.
		m.generation = cmp.Or(m.generation, other.generation)
		g.add(m)
	}
	other.members = nil // or forget would end the members that have moved
	g.changed = true
	c.forget(other, nil)
	g.rebalance(now)
	g.setDeadline(now) // g may be rebalancing already, and the new members need their full time
	c.advance(now, g)
	return nil
}

// moveInvitation moves an invitation (a member id that is issued and has not joined yet) from a namesake to g. g may
// have got its members only after the client got its id.
func (c *Coordinator) moveInvitation(g *group, id string) {
	for _, other := range c.named[nameOf(g.key)] {
		if i, has := other.invited[id]; has {
			delete(other.invited, id)
			g.invited[id] = i
		}
	}
}

func (g *group) subscribes(topics []string) bool {
	return slices.ContainsFunc(topics, func(topic string) bool { return g.topics[topic] > 0 })
}

func (g *group) hasOwner(owner string) bool {
	for _, i := range g.invited {
		if i.charge.owner == owner {
			return true
		}
	}
	return slices.ContainsFunc(g.members, func(m *member) bool { return m.request.Owner.Name == owner })
}
