// Package tier moves old records of a partition to an object store, and reads them there.
//
// The leader of the partition copies old segments into an object in the format of package archive, reads the object
// back, and compares it. The other replicas check that they see the object too (See). Then the leader commits that the
// partition has this Chunk. Only after that do the replicas drop their own copies, each after it has seen the object
// itself.
//
// So the records are always in the log of a majority or in a chunk that was read back, and all replicas know which
// chunks there are. A chunk never changes. When retention deletes one, the deletion is committed first, and the object
// is removed afterwards.
package tier

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/storage"
)

// ErrFormat means that a newer program has written a command or a snapshot.
var ErrFormat = errors.New("tier: unknown format")

// Chunk is an object with all records of [First, End).
type Chunk struct {
	First storage.Offset `json:"f"`
	End   storage.Offset `json:"e"`
	Mark  int64          `json:"m"` // when it was made, in Unix ms; distinguishes objects that begin at the same offset
	Time  int64          `json:"t"` // of the last record, Unix ms
	Bytes int64          `json:"b"` // size of the object
	// Newest is an upper bound of the records' own timestamps, in Unix ms; 0: unknown.
	Newest int64 `json:"n,omitempty"`
}

// Object returns the name of the chunk's object within its partition.
func (c *Chunk) Object() string { return fmt.Sprintf("%020d-%d", uint64(c.First), c.Mark) }

// command is one control entry. Exactly one field is set.
type command struct {
	Add     *Chunk         `json:"add,omitempty"`
	Delete  storage.Offset `json:"delete,omitempty"`  // the chunks that end at or below this offset are deleted
	Removed storage.Offset `json:"removed,omitempty"` // their objects are gone
}

// magic is the first byte of commands and snapshots. Those of the packages erase and consumers begin with other bytes.
const magic = 'T'

// Written reports whether data are a command or a snapshot of this package.
func Written(data []byte) bool { return len(data) > 0 && data[0] == magic }

// Add returns the command that adds a chunk. The chunk must begin where the last one ends; otherwise the command
// changes nothing.
func Add(c Chunk) []byte { return encode(command{Add: &c}) }

// Delete returns the command that deletes the chunks that end at or below an offset. Their objects are still there.
func Delete(below storage.Offset) []byte { return encode(command{Delete: below}) }

// Removed returns the command that notes that the objects of deleted chunks are gone, up to an offset.
func Removed(below storage.Offset) []byte { return encode(command{Removed: below}) }

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("tier: %+v: %v", v, err)) // cannot happen: there are only numbers
	}
	return append([]byte{magic}, b...)
}

func decode(data []byte, v any) error {
	if !Written(data) {
		return ErrFormat
	}
	d := json.NewDecoder(bytes.NewReader(data[1:]))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return nil
}

// State says which chunks a partition has. A State never changes: Apply returns another one.
type State struct {
	Chunks  []Chunk        `json:"chunks,omitempty"`  // without gaps
	Deleted []Chunk        `json:"deleted,omitempty"` // their objects may still be there
	End     storage.Offset `json:"end,omitempty"`     // where the last chunk ended, also if it was deleted
	Count   uint64         `json:"count,omitempty"`   // of commands so far
}

// Apply returns the state after a command. Error: ErrFormat.
func (s *State) Apply(data []byte) (*State, error) {
	var c command
	if err := decode(data, &c); err != nil {
		return nil, err
	}
	next := *s // readers may use the old slices
	next.Count++
	below := func(end storage.Offset) func(Chunk) bool { return func(c Chunk) bool { return c.End <= end } }
	switch {
	case c.Add != nil:
		empty := c.Add.End <= c.Add.First
		overlaps := c.Add.First < s.End
		leavesGap := len(s.Chunks) > 0 && c.Add.First != s.End
		if empty || overlaps || leavesGap {
			break
		}
		next.Chunks = append(slices.Clip(s.Chunks), *c.Add)
		next.End = c.Add.End
	case c.Delete > 0:
		n := sort.Search(len(s.Chunks), func(i int) bool { return s.Chunks[i].End > c.Delete })
		next.Deleted = append(slices.Clip(s.Deleted), s.Chunks[:n]...)
		next.Chunks = s.Chunks[n:]
	case c.Removed > 0:
		next.Deleted = slices.DeleteFunc(slices.Clone(s.Deleted), below(c.Removed))
	}
	return &next, nil
}

// Snapshot returns the encoded state in one line, or nothing if there never was a command.
func (s *State) Snapshot() []byte {
	if s.Count == 0 {
		return nil
	}
	return encode(s)
}

// Restore returns the state that Snapshot returned. Error: ErrFormat.
func Restore(data []byte) (*State, error) {
	s := new(State)
	if len(data) == 0 {
		return s, nil
	}
	return s, decode(data, s)
}

// Find returns the chunk that contains an offset, or nil.
func (s *State) Find(at storage.Offset) *Chunk {
	n := sort.Search(len(s.Chunks), func(i int) bool { return s.Chunks[i].End > at })
	if n == len(s.Chunks) || s.Chunks[n].First > at {
		return nil
	}
	return &s.Chunks[n]
}

// Bytes returns the size of all chunks.
func (s *State) Bytes() (sum int64) {
	for i := range s.Chunks {
		sum += s.Chunks[i].Bytes
	}
	return sum
}
