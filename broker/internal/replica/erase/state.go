package erase

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/storage"
)

// MaxErasures is how many erasures of a partition may be unfinished at a time. The leader refuses more.
const MaxErasures = 256

// ErrFormat means that a newer program has written a command or a snapshot.
var ErrFormat = errors.New("erase: unknown format")

// command is one control entry. Exactly one of Begin, End, Expire, Remove and Collect is set; the functions with these
// names explain them. The other fields are options.
type command struct {
	Begin *Erasure `json:"begin,omitempty"`
	Count bool     `json:"count,omitempty"` // with Begin: the erasure changes State.Removals
	End   string   `json:"end,omitempty"`
	// Expire notes that the partition has records that expire.
	Expire bool `json:"expire,omitempty"`

	Remove  offsets.Set `json:"remove,omitempty"`
	Soon    bool        `json:"soon,omitempty"` // with Remove: erase the records from the disks without delay
	Collect *Erasure    `json:"collect,omitempty"`

	Dropped  bool `json:"dropped,omitempty"`  // with Remove: the stream's rules remove them, not a client
	Consumed bool `json:"consumed,omitempty"` // with Dropped: State.Consumed lists them
}

// Begin returns the command that begins an erasure and changes Removals. If there is an erasure with this ID, it
// changes nothing.
func Begin(e *Erasure) []byte { return encode(command{Begin: e, Count: true}) }

// End returns the command that ends an erasure. If there is none with this ID, it changes nothing.
func End(id string) []byte { return encode(command{End: id}) }

// Expire returns the command that notes that the partition has records that expire.
func Expire() []byte { return encode(command{Expire: true}) }

// maxRanges is how many ranges one command has. Each takes at most 27 bytes, and an entry has at most 1 MiB.
const maxRanges = 1 << 15

// Remove returns the commands that remove records. With soon, the records also leave the disks without delay.
func Remove(records offsets.Set, soon bool) [][]byte {
	return encodeRemovals(records, command{Soon: soon})
}

// Drop returns the commands that remove records which the stream's own rules have dropped, and no client. With
// consumed, State.Consumed will list them.
func Drop(records offsets.Set, consumed bool) [][]byte {
	return encodeRemovals(records, command{Dropped: true, Consumed: consumed})
}

// encodeRemovals returns a copy of c for each maxRanges ranges of the records.
func encodeRemovals(records offsets.Set, c command) (all [][]byte) {
	for c.Remove = range slices.Chunk(records, maxRanges) {
		all = append(all, encode(c))
	}
	return all
}

// Collect returns the command that begins an erasure of the removed records. If there are none, it changes nothing.
// began is in Unix ms.
func Collect(id string, began int64) []byte {
	return encode(command{Collect: &Erasure{ID: id, Began: began}})
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("erase: %+v: %v", v, err)) // cannot happen: there are only strings and numbers
	}
	return b
}

func decode(data []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return nil
}

// Written reports whether data are a command or a snapshot of this package. Those of package consumers begin with a
// small number.
func Written(data []byte) bool { return len(data) > 0 && data[0] == '{' }

// State has the erasures of a partition that are not finished, the removed records that wait for one, and whether the
// partition has records that expire. Only Apply and Restore change it.
type State struct {
	erasures []Erasure
	expire   bool
	removed  offsets.Set
	soon     bool
	consumed offsets.Set

	deletions, drops uint64 // digests of the commands; see Removals
}

// maxConsumedRanges is how many ranges State.Consumed has. Each removal copies them.
const maxConsumedRanges = 1 << 14

// Consumed returns the records that Drop has removed as consumed, also after their erasure. It keeps only the newest
// maxConsumedRanges ranges.
func (s *State) Consumed() offsets.Set { return s.consumed }

// Removals returns a digest of all commands that have removed records by their offsets, and of the counted
// erasures; 0 if there were none. A count would not do: after a recovery, other commands can reach the same one.
func (s *State) Removals() uint64 { return s.deletions + s.drops }

// Revision returns Removals, but a different value while an erasure by subject, key or offset limit is unfinished.
// During that time a replica that lags may still serve the records, so a copy from that time may have them.
func (s *State) Revision() uint64 { return s.Deletions() + s.drops }

// Deletions returns Revision without the commands of Drop, because a standby drops those records by its own rules.
func (s *State) Deletions() uint64 {
	if slices.ContainsFunc(s.erasures, func(e Erasure) bool { return len(e.Offsets) == 0 }) {
		return s.deletions + 1
	}
	return s.deletions
}

// chain returns the digest after a command, given the digest before it.
func chain(digest uint64, data []byte) uint64 {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, digest), data...))
	return binary.BigEndian.Uint64(sum[:])
}

// Removed returns the removed records that no erasure has yet, and whether they have to leave the disks without delay.
func (s *State) Removed() (records offsets.Set, soon bool) { return s.removed, s.soon }

// Hidden returns erasures that match all records which no reader may get.
func (s *State) Hidden() []Erasure {
	if len(s.removed) == 0 {
		return s.erasures
	}
	return append(slices.Clip(s.erasures), Erasure{Offsets: s.removed, Below: storage.Offset(s.removed.End())})
}

// Expire reports whether the partition has records that expire, or had some.
func (s *State) Expire() bool { return s.expire }

// Erasures returns the erasures, in the order in which they began. The caller must not change them.
func (s *State) Erasures() []Erasure { return s.erasures }

// Apply applies a command. Error: ErrFormat.
func (s *State) Apply(data []byte) error {
	_, err := s.Change(data)
	return err
}

// LogStart returns the offset to which a command that is not applied yet moves the log start. It is 0 unless the
// command begins the erasure of all records below that offset.
func (s *State) LogStart(data []byte) storage.Offset {
	var c struct{ Begin *Erasure }
	if !Written(data) || json.Unmarshal(data, &c) != nil || c.Begin == nil {
		return 0
	}
	alreadyBegun := s.indexOf(c.Begin.ID) >= 0
	if alreadyBegun || !c.Begin.matchesAll() {
		return 0
	}
	return c.Begin.Below
}

// indexOf returns the index of the erasure with an ID, or -1.
func (s *State) indexOf(id string) int {
	return slices.IndexFunc(s.erasures, func(e Erasure) bool { return e.ID == id })
}

// Change says which records a command has hidden from readers.
type Change struct {
	Removed offsets.Set
	Matched bool // an erasure by subject or key has begun, so other records may be hidden too
}

// Change applies a command as Apply does, and returns which records it has hidden.
func (s *State) Change(data []byte) (Change, error) {
	var c command
	if err := decode(data, &c); err != nil {
		return Change{}, err
	}
	s.expire = s.expire || c.Expire
	switch {
	case c.Begin != nil && s.indexOf(c.Begin.ID) < 0:
		s.erasures = append(slices.Clip(s.erasures), *c.Begin)
		if c.Count { // without the subject and the key, because the digest outlasts the erasure
			s.deletions = chain(s.deletions, fmt.Append(nil, c.Begin.ID, c.Begin.Began))
		}
		return Change{Matched: len(c.Begin.Subject) > 0 || c.Begin.Key != ""}, nil
	case c.End != "" && s.indexOf(c.End) >= 0:
		// Make a copy, because others may be reading the old slice.
		s.erasures = slices.Concat(s.erasures[:s.indexOf(c.End)], s.erasures[s.indexOf(c.End)+1:])
	case len(c.Remove) > 0:
		s.removed = offsets.Union(s.removed, c.Remove)
		s.soon = s.soon || c.Soon
		if c.Consumed {
			all := offsets.Union(s.consumed, c.Remove)
			s.consumed = all[max(len(all)-maxConsumedRanges, 0):]
		}
		if c.Dropped {
			s.drops = chain(s.drops, data)
		} else {
			s.deletions = chain(s.deletions, data)
		}
	case c.Collect != nil && s.indexOf(c.Collect.ID) < 0 && len(s.removed) > 0:
		s.erasures = s.Hidden() // which appends an erasure of the removed records
		last := &s.erasures[len(s.erasures)-1]
		last.ID = c.Collect.ID
		last.Began = c.Collect.Began
		s.removed = nil
		s.soon = false
	}
	return Change{Removed: c.Remove}, nil
}

type snapshot struct {
	Erasures []Erasure   `json:"erasures,omitempty"`
	Expire   bool        `json:"expire,omitempty"`
	Removed  offsets.Set `json:"removed,omitempty"`
	Soon     bool        `json:"soon,omitempty"`
	Consumed offsets.Set `json:"consumed,omitempty"`

	Deletions uint64 `json:"removals,omitempty"`
	Drops     uint64 `json:"drops,omitempty"`
}

// Snapshot returns the encoded state in one line, or nil if the state is empty.
func (s *State) Snapshot() []byte {
	if len(s.erasures) == 0 && !s.expire && len(s.removed) == 0 && s.Removals() == 0 {
		return nil
	}
	return encode(snapshot{
		Erasures:  s.erasures,
		Expire:    s.expire,
		Removed:   s.removed,
		Soon:      s.soon,
		Consumed:  s.consumed,
		Deletions: s.deletions,
		Drops:     s.drops,
	})
}

// Restore replaces the state by one that Snapshot returned. Error: ErrFormat.
func (s *State) Restore(data []byte) error {
	var next snapshot
	if len(data) > 0 {
		if err := decode(data, &next); err != nil {
			return err
		}
	}
	*s = State{
		erasures:  next.Erasures,
		expire:    next.Expire,
		removed:   next.Removed,
		soon:      next.Soon,
		consumed:  next.Consumed,
		deletions: next.Deletions,
		drops:     next.Drops,
	}
	return nil
}
