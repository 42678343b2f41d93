package define

import (
	"slices"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// withHeirs completes an edit: if a consumer gives up a stream in any way, a namesake that had ceded it gets it back, and
// reads it from its first record. Otherwise its next member would begin there at its own start, and could skip records.
func withHeirs(state *catalog.State, e definitions.Edit) definitions.Edit {
	before := state.Consumers.Named(e.Name)
	after := slices.Clone(e.Put)
	for _, c := range before {
		replaced := slices.ContainsFunc(e.Put, func(put *definitions.Consumer) bool { return put.Owns(c.ID) })
		if !replaced && !slices.Contains(e.Delete, c.ID) {
			after = append(after, c)
		}
	}
	givenUp := func(id uint64) bool {
		st := state.Streams[id]
		reads := func(c *definitions.Consumer) bool { return c.Reads(st.ForConsumers()) }
		return st != nil && slices.ContainsFunc(before, reads) && !slices.ContainsFunc(after, reads)
	}
	for i := len(e.Put); i < len(after); i++ {
		c := after[i]
		if without := slices.DeleteFunc(slices.Clone(c.Without), givenUp); len(without) < len(c.Without) {
			heir := c.Next()
			heir.Without = without
			heir.Awaits = c.Awaits
			after[i] = heir
			e.Put = append(e.Put, heir)
		}
	}
	return e
}
