package definitions

import (
	"cmp"
	"encoding/json"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"
)

// Table has all consumers. At most one consumer of a name reads a stream. A published Table never changes, and the zero
// value is empty.
type Table struct {
	History

	// A change copies only the shards that it touches, and ChangedSince looks only into those.
	shards       [256]*shard
	count, bytes int
}

// shard has consumers by name, each list in the order of their IDs.
type shard map[string][]*Consumer

// History is what a Table knows besides its consumers.
type History struct {
	Last    uint64   `json:"last"`              // the number of the last change
	Skipped []uint64 `json:"skipped,omitempty"` // after each of these numbers, the catalog may have lost changes

	Removals []Removal `json:"removals,omitempty"` // the last ones, at most one for each name

	// In the data of old releases, and in backups, each partition has its own copy of a consumer.
	Imports    uint64          `json:"imports,omitempty"`    // how many changes have imported copies
	Unsurveyed map[uint64]bool `json:"unsurveyed,omitempty"` // streams that may have copies, and have not reported them
	// Imported says which consumer the copies have become, by stream and name, until all partitions have stored that.
	Imported map[uint64]map[string]uint64 `json:"imported,omitempty"`
	// Released has, by stream, the number of the last change before it became a standby; see Table.Release.
	Released map[uint64]uint64 `json:"released,omitempty"`
}

// Removal says that a client has removed a consumer. That also ends the members of the expired consumers before it.
type Removal struct {
	Name   string   `json:"name"`
	Number uint64   `json:"number"`           // of the change
	Spared []uint64 `json:"spared,omitempty"` // the other consumers that had the name then
}

// skipMargin is more changes than a catalog can have lost.
const skipMargin = 1 << 32

// Lost reports whether the change with this number was lost, because the catalog was recovered from an older copy.
func (t *Table) Lost(number uint64) bool {
	return slices.ContainsFunc(t.Skipped, func(last uint64) bool { return number > last && number <= last+skipMargin })
}

// Deleted reports whether a consumer has existed, and is deleted or expired.
func (t *Table) Deleted(name string, id uint64) bool {
	return id != 0 && id <= t.Last && !t.Lost(id) && t.Owner(name, id) == nil
}

// Expired reports whether a deleted consumer with this expiry has expired. Otherwise a client has removed it.
func (t *Table) Expired(name string, id uint64, expiry time.Duration) bool {
	return expiry != 0 && !slices.ContainsFunc(t.Removals, func(r Removal) bool {
		return r.Name == name && id < r.Number && !slices.Contains(r.Spared, id)
	})
}

// Named returns the consumers with a name. The caller must not change the slice.
func (t *Table) Named(name string) []*Consumer { return t.shards[shardOf(name)].content()[name] }

// Owner returns the consumer that owns the progress of an ID, or nil.
func (t *Table) Owner(name string, id uint64) *Consumer {
	return t.find(name, func(c *Consumer) bool { return c.Owns(id) })
}

// Reading returns the consumer with a name that reads a stream, or nil.
func (t *Table) Reading(name string, st Stream) *Consumer {
	return t.find(name, func(c *Consumer) bool { return c.Reads(st) })
}

func (t *Table) find(name string, is func(*Consumer) bool) *Consumer {
	for _, c := range t.Named(name) {
		if is(c) {
			return c
		}
	}
	return nil
}

// All yields all consumers, in any order.
func (t *Table) All(yield func(*Consumer) bool) {
	for _, s := range t.shards {
		for _, named := range s.content() {
			for _, c := range named {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// ChangedSince returns the names whose consumers may differ from those of an earlier table.
func (t *Table) ChangedSince(old *Table) (names []string) {
	for i, s := range t.shards {
		if s == old.shards[i] {
			continue
		}
		now := s.content()
		before := old.shards[i].content()
		for name := range now {
			if !slices.Equal(now[name], before[name]) {
				names = append(names, name)
			}
		}
		for name := range before {
			if now[name] == nil {
				names = append(names, name)
			}
		}
	}
	return names
}

func shardOf(name string) uint8 { return uint8(crc32.ChecksumIEEE([]byte(name))) }

func (s *shard) content() shard {
	if s == nil {
		return nil
	}
	return *s
}

// put replaces the consumers of a name in a table that is not published. It shares shards with base.
func (t *Table) put(base *Table, name string, named []*Consumer) {
	i := shardOf(name)
	if t.shards[i] == base.shards[i] {
		t.shards[i] = &shard{}
		maps.Copy(*t.shards[i], base.shards[i].content())
	}
	s := *t.shards[i]
	t.count += len(named) - len(s[name])
	t.bytes += sizeOf(named) - sizeOf(s[name])
	s[name] = named
	if len(named) == 0 {
		delete(s, name)
	}
}

// sizeOf estimates the bytes in a snapshot. The results of commands depend on it, so it must never change.
func sizeOf(named []*Consumer) (bytes int) {
	const fixed, number, move = 200, 12, 100
	for _, c := range named {
		bytes += fixed + len(c.Name) + quotedSize(c.Config.DeadLetter) + quotedSize(c.Differed)
		bytes += number * (len(c.Config.Backoff) + len(c.Without) + len(c.Merged) + len(c.Awaits))
		for _, f := range slices.Concat(c.Config.Filters, c.Added) {
			bytes += quotedSize(f)
		}
		for _, m := range c.Moves {
			bytes += move
			for _, offsets := range m.Offsets {
				bytes += number * (1 + len(offsets))
			}
		}
	}
	return bytes
}

// quotedSize is at least the size of a string in JSON.
func quotedSize(s string) int {
	size := len(s) + len(`"",`)
	for _, r := range s {
		if r < ' ' || r > '~' || strings.ContainsRune(`"\<>&`, r) {
			size += len("u0000")
		}
	}
	return size
}

func byID(a, b *Consumer) int { return cmp.Compare(a.ID, b.ID) }

// snapshot is the JSON of a Table.
type snapshot struct {
	History
	Consumers []*Consumer `json:"consumers"`
}

// MarshalJSON implements json.Marshaler.
func (t *Table) MarshalJSON() ([]byte, error) {
	return json.Marshal(snapshot{History: t.History, Consumers: slices.SortedFunc(t.All, byID)})
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Table) UnmarshalJSON(data []byte) error {
	var s snapshot
	if err := json.Unmarshal(data, &s); err != nil {
		return err
	}
	if slices.Contains(s.Consumers, nil) {
		return errNull
	}
	*t = Table{History: s.History}
	var empty Table
	for _, c := range s.Consumers {
		t.put(&empty, c.Name, append(t.Named(c.Name), c))
	}
	return nil
}
