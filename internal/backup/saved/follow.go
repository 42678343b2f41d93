package saved

import (
	"bytes"
	"math"

	"github.com/tidewire/tidewire/internal/consumers"
)

// Same reports whether two consumers have the same state in a partition. It ignores Group.
func (c Consumer) Same(other Consumer) bool {
	c.Group, other.Group = Group{}, Group{}
	return bytes.Equal(c.Encode(), other.Encode())
}

// Follow appends to out the commands that bring the existing consumer "to" up to the acks, commits and failures of
// c. The commands never move that consumer back.
func (c *Consumer) Follow(to *consumers.Consumer, out *consumers.Commands) {
	failed := setOf(to.FailedJobs(consumers.Range{End: math.MaxUint64}))
	out.Discard(to.ID, rangesOf(failed.Without(failed.Without(c.Ended()))))
	c.AdvanceFailed(to, out)
	switch {
	case c.Committed && c.Floor >= to.Floor:
		out.Commit(c.Name, c.Floor, c.Metadata)
	case c.Floor > to.Floor:
		out.Done(to.ID, consumers.Range{End: c.Floor})
	}
	c.advanceRest(to, out)
}

// Extends reports whether c is a later state of earlier: whether the commands of Follow turn earlier into c. They
// do not after a seek backwards, or after a change of settings.
func (c *Consumer) Extends(earlier *Consumer) bool {
	var commands consumers.Commands
	state := earlier.state()
	c.Follow(state.Consumer(earlier.Name), &commands)
	apply(state, &commands, c.Name)
	return c.Same(*Of(state.Consumer(earlier.Name)))
}
