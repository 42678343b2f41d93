package definitions

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// The limits of a Table. The snapshot of the catalog is one message of at most 64 MiB.
const (
	MaxConsumers = 100_000
	MaxBytes     = 32 << 20
)

// maxRemovals bounds History.Removals. If a removal has dropped out of that list, a member of the removed consumer
// takes the consumer for expired.
const maxRemovals = 1024

// ErrConflict means that another change came first. The caller plans its own again.
var ErrConflict = errors.New("the consumer was changed at the same time")

var errNull = errors.New("a consumer is null")

// Change is a command of the catalog. It applies completely or not at all, and a repetition does no harm.
type Change struct {
	Edits []Edit `json:"edits,omitempty"`

	Expires bool `json:"expires,omitempty"` // the consumers that Edits delete have expired

	// Import, unless it is 0, says that the new consumers of Edits are imported from the copies that partitions hold.
	// It is the value of History.Imports after this change.
	Import   uint64   `json:"import,omitempty"`
	Surveyed []uint64 `json:"surveyed,omitempty"` // the streams that have reported their copies for this import

	// Followed maps a stream ID to the number of the last change that all partitions of the stream have stored. The
	// table drops the moves up to that change.
	Followed map[uint64]uint64 `json:"followed,omitempty"`

	// Skip is the number of a change that a partition has stored. If it is above Last, the catalog has lost changes.
	Skip uint64 `json:"skip,omitempty"`
}

// Edit changes the consumers of one name.
type Edit struct {
	Name   string      `json:"name"`
	Seen   []uint64    `json:"seen,omitempty"` // their expected revisions; any others mean ErrConflict
	Put    []*Consumer `json:"put,omitempty"`  // each ID or Revision that is 0 becomes the number of the change
	Delete []uint64    `json:"delete,omitempty"`
}

// Edit returns an Edit that applies only while the name has the consumers that it has in t.
func (t *Table) Edit(name string, put ...*Consumer) Edit {
	e := Edit{Name: name, Put: put}
	for _, c := range t.Named(name) {
		e.Seen = append(e.Seen, c.Revision)
	}
	return e
}

// Streams are the streams of the catalog.
type Streams struct {
	Living   iter.Seq[Stream] // in the same order on all nodes
	Complete iter.Seq[Stream] // all that are not being restored, including deleted ones

	NotesArrivals bool // the data format has Consumer.Arrivals
}

// Apply returns the table after a change. Errors: ErrConflict; *wire.Error.
func (t *Table) Apply(c *Change, streams Streams) (*Table, error) {
	next := new(*t)
	// Imports are numbered without gaps, so a repeated or concurrent import is refused.
	if c.Import != 0 && c.Import != t.Imports+1 {
		return nil, ErrConflict
	}
	for _, e := range c.Edits {
		if err := next.edit(t, e, c.Expires, streams); err != nil {
			return nil, err
		}
	}
	// An import skips the limits: its consumers already exist in the partitions, and must not be lost.
	if c.Import != 0 {
		next.noteImport(t, c, streams.Complete)
	} else if err := next.checkGrowth(t); err != nil {
		return nil, err
	}
	if len(c.Followed) > 0 {
		next = next.withoutStored(c.Followed)
	}
	if c.Skip > next.Last {
		next = next.Skip()
	}
	return next, nil
}

// edit applies e to t, an unpublished copy of base. expires says that the consumers which e deletes have expired.
func (t *Table) edit(base *Table, e Edit, expires bool, streams Streams) error {
	if !slices.Equal(e.Seen, t.Edit(e.Name).Seen) {
		return ErrConflict
	}
	var named []*Consumer
	for _, put := range e.Put {
		if put == nil {
			return errNull
		}
		t.Last++
		c := *put
		c.ID = cmp.Or(c.ID, t.Last)
		c.Revision = t.Last
		c.Name = e.Name
		c.Moves = slices.Clone(c.Moves)
		// Added accumulates the filters that changes have added. A change that removes a filter resets it.
		if old := t.Owner(e.Name, c.ID); old != nil && Subset(old.Config.Filters, c.Config.Filters) {
			original := without(old.Config.Filters, old.Added)
			c.Added = without(c.Config.Filters, original)
		} else {
			c.Added = nil
		}
		for i := range c.Moves {
			c.Moves[i].Revision = cmp.Or(c.Moves[i].Revision, t.Last)
		}
		c.Provisional = c.Provisional && !c.readsAny(streams.Living)
		if streams.NotesArrivals {
			c.Arrivals = t.arrivalsOf(&c, streams.Complete)
		}
		named = append(named, &c)
	}
	// Keep the existing consumers that e neither deletes nor replaces.
	removed := false
	for _, old := range t.Named(e.Name) {
		switch {
		case slices.Contains(e.Delete, old.ID):
			t.Last++
			removed = !expires
		case !slices.ContainsFunc(named, func(c *Consumer) bool { return c.Owns(old.ID) }):
			named = append(named, old)
		}
	}
	slices.SortFunc(named, byID)
	if removed {
		t.noteRemoval(e.Name, named)
	}
	t.put(base, e.Name, named)
	// Consumers may share a name only if no stream is read by two of them.
	if len(named) < 2 {
		return nil
	}
	for st := range streams.Living {
		if collide(named, st) {
			return ErrCollision(e.Name, st.Name)
		}
	}
	return checkProvisional(named)
}

// noteRemoval records that a client has removed a consumer with this name. spared are the other consumers of the name.
// It records the removal even if the consumer has no expiry, because a member may know an expiry from an earlier
// revision.
func (t *Table) noteRemoval(name string, spared []*Consumer) {
	r := Removal{Name: name, Number: t.Last}
	for _, c := range spared {
		r.Spared = append(r.Spared, c.ID)
		r.Spared = append(r.Spared, c.Merged...)
	}
	sameName := func(r Removal) bool { return r.Name == name }
	all := append(slices.DeleteFunc(slices.Clone(t.Removals), sameName), r)
	t.Removals = all[max(0, len(all)-maxRemovals):]
}

// ErrCollision returns the error for filters that reach the stream of another consumer with the same name.
func ErrCollision(name, stream string) error {
	return &wire.Error{
		Code:     wire.CodeConsumerExists,
		Consumer: name,
		Message: fmt.Sprintf(
			"stream %q has another consumer %q, and the two would become one: choose another name", stream, name),
	}
}

// collide reports whether more than one of the consumers reads a stream.
func collide(named []*Consumer, st Stream) bool {
	reads := func(c *Consumer) bool { return c.Reads(st) }
	first := slices.IndexFunc(named, reads)
	return first >= 0 && slices.ContainsFunc(named[first+1:], reads)
}

// Admits returns an error if two consumers with one name would read a stream.
func (t *Table) Admits(st Stream) error {
	for _, c := range t.Readers(st) {
		if collide(t.Named(c.Name), st) {
			return ErrCapture(c.Name, st.Name)
		}
	}
	return nil
}

// ErrCapture returns the error for a stream with subjects of two consumers that have the same name.
func ErrCapture(name, stream string) error {
	return &wire.Error{
		Code:     wire.CodeConsumerExists,
		Consumer: name,
		Message: fmt.Sprintf(
			"two consumers have the name %q, and both would read stream %q, so the two would become one: "+
				"give their subjects to different streams, or have one of them removed with `tidewire consumer rm --id`",
			name, stream),
	}
}

// CheckRoom returns an error if the table takes no further consumer.
func (t *Table) CheckRoom() error {
	larger := &Table{count: t.count + 1, bytes: t.bytes + 1}
	return larger.checkGrowth(t)
}

// checkGrowth returns an error if t exceeds a limit, and is larger than the table before the change.
func (t *Table) checkGrowth(before *Table) error {
	const advice = "remove some with `tidewire consumer rm`, or give them an expiry"
	switch {
	case t.count > max(MaxConsumers, before.count):
		return &wire.Error{
			Code:  wire.CodeLimit,
			Value: MaxConsumers,
			Message: fmt.Sprintf(
				"the cluster has reached its limit of %d consumer groups and queues: %s", MaxConsumers, advice),
		}
	case t.bytes > max(MaxBytes, before.bytes):
		return &wire.Error{
			Code:  wire.CodeLimit,
			Value: MaxBytes,
			Message: fmt.Sprintf(
				"the settings of all consumer groups and queues have reached their limit of %d MiB: %s",
				MaxBytes>>20, advice),
		}
	}
	return nil
}

// noteImport records an import in t, an unpublished copy of base: the streams that have reported their copies, and the
// consumer that each copy has become.
func (t *Table) noteImport(base *Table, c *Change, streams iter.Seq[Stream]) {
	t.Imports = c.Import
	t.Unsurveyed = maps.Clone(t.Unsurveyed)
	t.Imported = make(map[uint64]map[string]uint64)
	for _, id := range c.Surveyed {
		delete(t.Unsurveyed, id)
	}
	for st := range streams {
		ids := make(map[string]uint64)
		maps.Copy(ids, base.Imported[st.ID])
		for _, e := range c.Edits {
			// An ID above base.Last belongs to a consumer that this change has created.
			if made := t.Reading(e.Name, st); made != nil && made.ID > base.Last {
				ids[e.Name] = made.ID
			}
		}
		if len(ids) > 0 {
			t.Imported[st.ID] = ids
		}
	}
}

// Skip returns the table for a catalog that may have lost changes. It advances Last by skipMargin, so that the numbers
// of the lost changes are never used again.
func (t *Table) Skip() *Table {
	next := new(*t)
	next.Skipped = append(slices.Clip(t.Skipped), t.Last)
	next.Last = t.Last + skipMargin
	return next
}
