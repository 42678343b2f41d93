package saved

import (
	"bytes"

	"github.com/tidewire/tidewire/internal/consumers"
)

// Same reports whether two consumers are equal in all that a partition stores.
func (c Consumer) Same(other Consumer) bool {
	c.Group, other.Group = Group{}, Group{}
	return bytes.Equal(c.Encode(), other.Encode())
}

// Follow adds the commands that give the acks, commits and failures of c to an existing consumer. It never moves that back.
func (c *Consumer) Follow(to *consumers.Consumer, out *consumers.Commands) {
	switch {
	case c.Committed && c.Floor >= to.Floor:
		out.Commit(c.Name, c.Floor, c.Metadata)
	case c.Floor > to.Floor:
		out.Done(to.ID, consumers.Range{End: c.Floor})
	}
	c.Advance(to, out)
}

// Extends reports whether Follow makes an earlier copy the Same as c. That fails after a seek back, or with other settings.
func (c *Consumer) Extends(earlier *Consumer) bool {
	var commands consumers.Commands
	state := earlier.state()
	c.Follow(state.Consumer(earlier.Name), &commands)
	apply(state, &commands, c.Name)
	return c.Same(*Of(state.Consumer(earlier.Name)))
}
