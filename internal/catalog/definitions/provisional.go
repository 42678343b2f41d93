package definitions

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// MaxProvisional is how many provisional consumers can have one name. Quotas count only names.
const MaxProvisional = 256

// Settle decides about the provisional consumers after the stream st was created or changed. A provisional consumer is
// one that members have declared before it had any stream. It has no offsets to protect, and may stem from a mistyped
// filter, so it must not block a stream.
//
// If another consumer of the same name reads st, and is not provisional or has a later revision, the provisional one
// does not read st. Otherwise it becomes an ordinary consumer. If st is restored from a backup, it may still yield to a
// consumer that the backup brings.
func (t *Table) Settle(st Stream, fromBackup bool) *Table {
	settled := t.rewritten(slices.Values(t.Readers(st)), func(c *Consumer) bool {
		if !c.Provisional {
			return false
		}
		precedes := func(other *Consumer) bool {
			return other.Reads(st) && (!other.Provisional || other.Revision > c.Revision)
		}
		if t.find(c.Name, precedes) != nil {
			c.Without = append(slices.Clip(c.Without), st.ID)
			return true
		}
		c.Provisional = false
		if fromBackup {
			c.Awaits = append(slices.Clip(c.Awaits), st.ID)
		}
		return true
	})
	if settled.shards == t.shards { // nothing has changed; the same table saves the partitions a comparison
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

// checkProvisional returns an error if more than MaxProvisional of the consumers of one name are provisional.
func checkProvisional(named []*Consumer) error {
	if len(slices.DeleteFunc(slices.Clone(named), func(c *Consumer) bool { return !c.Provisional })) <= MaxProvisional {
		return nil
	}
	return &wire.Error{
		Code:  wire.CodeLimit,
		Value: MaxProvisional,
		Message: fmt.Sprintf(
			"%d consumers with the name %q wait for a stream, which is the limit: "+
				"create the stream first, or choose another name",
			MaxProvisional, named[0].Name),
	}
}
