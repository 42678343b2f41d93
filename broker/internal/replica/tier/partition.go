package tier

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ErrNoStore means that this node does not know the object store with the records.
var ErrNoStore = errors.New(
	"the records are in object storage, and this node has no setting tiering.store: set it as on the other nodes")

// DamageError means that an object does not have the bytes that were stored.
type DamageError struct {
	Object string
	Chunk  Chunk
	Cause  error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("offsets %d to %d are corrupt in the object %s: restore an earlier version of that object (%v)",
		e.Chunk.First, e.Chunk.End-1, e.Object, e.Cause)
}

func (e *DamageError) Unwrap() error { return e.Cause }

// Partition reads the archived records of one partition; it implements raft.Older. Its State is replicated, and the
// other fields are local to this node.
type Partition struct {
	cache  *Cache // nil if the node has no store
	prefix string // of the names of the partition's objects

	// When raft restarts, it sets the state back to a snapshot and applies the later commands again. Readers do not see
	// that: the published state only moves forward.
	current *State // only the goroutine of raft's state machine uses it
	state   atomic.Pointer[State]
}

var _ raft.Older = (*Partition)(nil)

// NewPartition returns the archived records of a partition whose objects begin with prefix. cache is nil if the node
// has no store.
func NewPartition(cache *Cache, prefix string) *Partition {
	p := &Partition{cache: cache, prefix: prefix, current: new(State)}
	p.state.Store(p.current)
	return p
}

// State returns the present state, which the caller must not change.
func (p *Partition) State() *State { return p.state.Load() }

// Object returns the name of a chunk's object.
func (p *Partition) Object(c *Chunk) string { return p.prefix + c.Object() }

// Apply applies a control entry. Error: ErrFormat.
func (p *Partition) Apply(data []byte) error { return p.publish(p.current.Apply(data)) }

// Restore replaces the state by one that Snapshot returned. Error: ErrFormat.
func (p *Partition) Restore(data []byte) error { return p.publish(Restore(data)) }

// Snapshot returns the encoded state.
func (p *Partition) Snapshot() []byte { return p.current.Snapshot() }

// publish makes next the current state. Readers get it only if it is not older than the one that they have.
func (p *Partition) publish(next *State, err error) error {
	if err != nil {
		return err
	}
	p.current = next
	if next.Count >= p.state.Load().Count {
		p.state.Store(next)
	}
	return nil
}

// First implements raft.Older.
func (p *Partition) First() (storage.Offset, bool) {
	s := p.state.Load()
	if len(s.Chunks) == 0 {
		return 0, false
	}
	return s.Chunks[0].First, true
}

// Has implements storage.Older.
func (p *Partition) Has(at storage.Offset) bool { return p.state.Load().Find(at) != nil }

// Read implements storage.Older. Errors: storage.ErrOutOfRange if retention has deleted the chunk meanwhile;
// *DamageError; ErrNoStore; errors of package objects.
func (p *Partition) Read(
	from, limit storage.Offset, maxBytes int,
) (entries []storage.Entry, next storage.Offset, err error) {
	return p.ReadWithin(from, limit, maxBytes, 0)
}

// entryHead is more than an entry has besides its batches, in bytes.
const entryHead = 64

// ReadWithin does what Read does, and limits the size of an entry to largest; see storage.Reader.Largest. It returns
// the *storage.LargeError before it reads the entry.
func (p *Partition) ReadWithin(
	from, limit storage.Offset, maxBytes, largest int,
) (entries []storage.Entry, next storage.Offset, err error) {
	c, a, err := p.open(from)
	if err != nil {
		return nil, from, err
	}
	size := 0
	checkSize := func(bytes int) error {
		bytes += entryHead
		overLimit := largest > 0 && bytes > largest
		largeAfterOthers := len(entries) > 0 && bytes > storage.LargeEntry
		if overLimit || largeAfterOthers {
			return &storage.LargeError{Bytes: bytes}
		}
		return nil
	}
	for run, err := range a.RunsWhile(uint64(from), checkSize) {
		if _, large := errors.AsType[*storage.LargeError](err); large && len(entries) > 0 {
			// Return the entries before the large one. The next read begins with the large entry.
			return entries, next, nil
		} else if err != nil {
			return nil, from, p.readError(c, err)
		}
		size += len(run.Batches)
		switch {
		case storage.Offset(run.Base) >= limit:
			// The archive has no further record below limit, so the reader may advance to limit.
			return entries, max(limit, next), nil
		case len(entries) > 0 && size > maxBytes:
			return entries, next, nil
		}
		e, err := raft.EntryOf(&run)
		if err != nil {
			return nil, from, p.readError(c, err)
		}
		entries = append(entries, e)
		next = e.Base + storage.Offset(e.Records)
	}
	return entries, min(c.End, max(limit, next)), nil // no records are left in the chunk
}

// FindTime returns the first archived offset whose record the broker received at ms or later; ok is false if there is
// none.
func (p *Partition) FindTime(ms int64) (at storage.Offset, ok bool, err error) {
	for _, c := range p.state.Load().Chunks {
		if c.Time < ms {
			continue
		}
		_, a, err := p.open(c.First)
		if err != nil {
			return 0, false, err
		}
		found, err := a.FindTime(uint64(max(ms, 0)))
		if err != nil {
			return 0, false, p.readError(&c, err)
		}
		return storage.Offset(found), true, nil
	}
	return 0, false, nil
}

// open returns the chunk that contains an offset, and its archive.
func (p *Partition) open(at storage.Offset) (*Chunk, *archive.Archive, error) {
	c := p.state.Load().Find(at)
	if c == nil {
		return nil, nil, fmt.Errorf("%w: offset %d is not archived", storage.ErrOutOfRange, at)
	}
	if p.cache == nil {
		return c, nil, ErrNoStore
	}
	a, err := p.cache.Open(p.Object(c), c.Bytes)
	if err == nil {
		// An intact archive with other offsets than the chunk's is the wrong object, and counts as corrupt.
		if sum := a.Summary(); sum.First != uint64(c.First) || sum.End != uint64(c.End) {
			err = fmt.Errorf("%w: it has offsets %d to %d", archive.ErrCorrupt, sum.First, sum.End)
		}
	}
	if err != nil {
		return c, nil, p.readError(c, err)
	}
	return c, a, nil
}

// readError converts the error of reading a chunk to one that says what has happened to the chunk.
func (p *Partition) readError(c *Chunk, err error) error {
	switch {
	case p.state.Load().Find(c.First) == nil: // the object is gone because the chunk was deleted
		return fmt.Errorf("%w: offset %d was deleted", storage.ErrOutOfRange, c.First)
	case errors.Is(err, objects.ErrNotFound): // this replica may not know yet that the chunk was deleted
		return fmt.Errorf("the object %s with offsets %d to %d is missing: %w", p.Object(c), c.First, c.End-1, err)
	case errors.Is(err, archive.ErrCorrupt), errors.Is(err, raft.ErrFormat):
		// Drop the cached blocks, so that the next read sees an object that an operator has restored.
		p.cache.Forget(p.Object(c))
		return &DamageError{Object: p.Object(c), Chunk: *c, Cause: err}
	}
	return err
}
