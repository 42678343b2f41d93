package define

import (
	"slices"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// withHeirs completes an edit for consumers that share a name. Only one of them can read a given stream; the others
// list that stream in Without. If the edit makes the reader give up the stream, such another consumer (the heir) gets
// it back, and reads it from its first record. Otherwise the heir's next member would begin at its own start position,
// and could skip records.
func withHeirs(state *catalog.State, e definitions.Edit) definitions.Edit {
	before := state.Consumers.Named(e.Name)
	after := slices.Clone(e.Put)
	for _, c := range before {
		replaced := slices.ContainsFunc(e.Put, func(put *definitions.Consumer) bool { return put.Owns(c.ID) })
		if !replaced && !slices.Contains(e.Delete, c.ID) {
			after = append(after, c)
		}
	}
	// givenUp reports whether a consumer reads the stream before the edit, and none does after it.
	givenUp := func(id uint64) bool {
		st := state.Streams[id]
		reads := func(c *definitions.Consumer) bool { return c.Reads(st.ForConsumers()) }
		return st != nil && slices.ContainsFunc(before, reads) && !slices.ContainsFunc(after, reads)
	}
	// The consumers after e.Put are those that the edit leaves unchanged.
	for i := len(e.Put); i < len(after); i++ {
		c := after[i]
		without := slices.DeleteFunc(slices.Clone(c.Without), givenUp)
		if len(without) < len(c.Without) {
			heir := c.Next()
			heir.Without = without
			heir.Awaits = c.Awaits
			after[i] = heir
			e.Put = append(e.Put, heir)
		}
	}
	return e
}
