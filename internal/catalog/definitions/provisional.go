package definitions

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// MaxProvisional is how many provisional consumers can have one name. Quotas count only names.
const MaxProvisional = 256

// Settle returns the table after a stream was created or changed. A provisional consumer has no offsets to protect, and may
// stem from a mistyped filter. So it blocks no stream: it cedes that to a namesake which is not provisional, or has a
// later revision. It also yields to the consumers that a backup brings.
func (t *Table) Settle(st Stream, fromBackup bool) *Table {
	settled := t.rewritten(func(c *Consumer) bool {
		if !c.Provisional || !c.Reads(st) {
			return false
		}
		precedes := func(other *Consumer) bool {
			return other.Reads(st) && (!other.Provisional || other.Revision > c.Revision)
		}
		if t.find(c.Name, precedes) != nil {
			c.Without = append(slices.Clip(c.Without), st.ID)
		} else if c.Provisional = false; fromBackup {
			c.Awaits = append(slices.Clip(c.Awaits), st.ID)
		}
		return true
	})
	if settled.shards == t.shards { // so the partitions have nothing to compare
		return t
	}
	return settled
}

func (c *Consumer) readsAny(streams iter.Seq[Stream]) bool {
	for st := range streams {
		if c.Reads(st) {
			return true
		}
	}
	return false
}

func checkProvisional(named []*Consumer) error {
	if len(slices.DeleteFunc(slices.Clone(named), func(c *Consumer) bool { return !c.Provisional })) <= MaxProvisional {
		return nil
	}
	return &wire.Error{Code: wire.CodeLimit, Value: MaxProvisional, Message: fmt.Sprintf(
		"%d consumers with the name %q wait for a stream, which is the limit: create the stream first, or choose another name",
		MaxProvisional, named[0].Name)}
}
