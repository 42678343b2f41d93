package definitions

import (
	"cmp"
	"encoding/json"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/catalog/filterindex"
)

// Table has all consumers of a cluster. Names are not unique: several consumers may have the same name, as long as
// they read different streams. A published Table never changes, and the zero value is empty.
type Table struct {
	History

	// The consumers are spread over shards by the hash of their names. A change copies only the shards that it touches,
	// and ChangedSince looks only into those.
	shards [256]*shard
	count  int // of the consumers
	bytes  int // their estimated size in a snapshot; see sizeOf

	byFilter filterindex.Index // the names, by the filters of their consumers
}

// shard has consumers by name, each list in the order of their IDs.
type shard map[string][]*Consumer

// History is the part of a Table that records past changes. Partitions and members use it to learn what has become of
// a consumer that they knew earlier.
type History struct {
	// Last is the number of the last change.
	Last uint64 `json:"last"`
	// Skipped has the value of Last at each recovery of the catalog from an older copy. Such a catalog may have lost
	// changes, so Last then jumps by skipMargin. The numbers in between count as lost.
	Skipped []uint64 `json:"skipped,omitempty"`

	// Removals are the most recent removals by clients, at most one for each name.
	Removals []Removal `json:"removals,omitempty"`

	// The fields below concern copies. A copy is a consumer's settings as one partition stores them, without a
	// definition in the catalog. Data of old releases, backups and mirrors have copies. An import turns the copies
	// that the partitions report into definitions.

	// Imports counts the changes that have imported copies.
	Imports uint64 `json:"imports,omitempty"`
	// Unsurveyed has the IDs of the streams that may have copies, and have not reported them yet.
	Unsurveyed map[uint64]bool `json:"unsurveyed,omitempty"`
	// Imported maps a stream ID and a name to the ID of the consumer that these copies have become. An entry stays until
	// all partitions of the stream have stored that.
	Imported map[uint64]map[string]uint64 `json:"imported,omitempty"`
	// Released maps a stream ID to the value of Last when the stream became a standby, which is a read-only mirror of
	// another cluster's stream. See Table.Release.
	Released map[uint64]uint64 `json:"released,omitempty"`
}

// Removal records that a client has removed a consumer. Members create an expired consumer again, but must not do so
// with a removed one. A Removal covers all earlier consumers of the name except those in Spared, so also the ones that
// had expired before.
type Removal struct {
	Name   string   `json:"name"`
	Number uint64   `json:"number"`           // the number of the change that removed the consumer
	Spared []uint64 `json:"spared,omitempty"` // the IDs of the consumers that kept the name
}

// covers reports whether the consumer with this name and ID counts as removed by r.
func (r Removal) covers(name string, id uint64) bool {
	return r.Name == name && id < r.Number && !slices.Contains(r.Spared, id)
}

// skipMargin is how far Last jumps after a recovery. No catalog can have lost that many changes, so the number of a
// lost change is never used again.
const skipMargin = 1 << 32

// Lost reports whether the change with this number was lost, because the catalog was recovered from an older copy.
func (t *Table) Lost(number uint64) bool {
	return slices.ContainsFunc(t.Skipped, func(last uint64) bool { return number > last && number <= last+skipMargin })
}

// LastLost yields the highest lost number of each recovery.
func (t *Table) LastLost(yield func(uint64) bool) {
	for _, last := range t.Skipped {
		if !yield(last + skipMargin) {
			return
		}
	}
}

// Deleted reports whether a consumer has existed, and is deleted or expired.
func (t *Table) Deleted(name string, id uint64) bool {
	return id != 0 && id <= t.Last && !t.Lost(id) && t.Owner(name, id) == nil
}

// Expired tells why a deleted consumer is gone: true if it has expired, and false if a client has removed it. expiry
// is the setting that the consumer had; 0 means that it could not expire.
func (t *Table) Expired(name string, id uint64, expiry time.Duration) bool {
	removed := slices.ContainsFunc(t.Removals, func(r Removal) bool { return r.covers(name, id) })
	return expiry != 0 && !removed
}

// Named returns the consumers with a name. The caller must not change the slice.
func (t *Table) Named(name string) []*Consumer { return t.shards[shardOf(name)].content()[name] }

// Owner returns the consumer that has this ID, or into which the consumer with this ID was merged. It returns nil if
// there is none.
func (t *Table) Owner(name string, id uint64) *Consumer {
	return t.find(name, func(c *Consumer) bool { return c.Owns(id) })
}

// Reading returns the consumer with a name that reads a stream, or nil.
func (t *Table) Reading(name string, st Stream) *Consumer {
	return t.find(name, func(c *Consumer) bool { return c.Reads(st) })
}

// Readers returns the consumers that read a stream, in the order of their names. It does not visit the others.
func (t *Table) Readers(st Stream) []*Consumer {
	names := t.byFilter.Overlapping(st.Subjects)
	readers := make([]*Consumer, 0, len(names))
	for _, name := range names {
		for _, c := range t.Named(name) {
			if c.Reads(st) {
				readers = append(readers, c)
			}
		}
	}
	return readers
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

// put replaces the consumers of a name in t, an unpublished copy of base. It first copies the name's shard, if t still
// shares that with base.
func (t *Table) put(base *Table, name string, named []*Consumer) {
	i := shardOf(name)
	if t.shards[i] == base.shards[i] {
		t.shards[i] = &shard{}
		maps.Copy(*t.shards[i], base.shards[i].content())
	}
	s := *t.shards[i]
	t.count += len(named) - len(s[name])
	t.bytes += sizeOf(named) - sizeOf(s[name])
	t.byFilter = t.byFilter.Replace(name, filtersOf(s[name]), filtersOf(named))
	s[name] = named
	if len(named) == 0 {
		delete(s, name)
	}
}

func filtersOf(named []*Consumer) (filters []string) {
	for _, c := range named {
		filters = append(filters, c.Config.Filters...)
	}
	return filters
}

// sizeOf estimates the size of consumers in a snapshot. It decides whether a change exceeds MaxBytes, and all nodes
// must agree on that, so the formula must never change.
func sizeOf(named []*Consumer) (bytes int) {
	const (
		consumerBytes = 200
		numberBytes   = 12
		moveBytes     = 100
	)
	for _, c := range named {
		bytes += consumerBytes + len(c.Name) + quotedSize(c.Config.DeadLetter) + quotedSize(c.Differed)
		bytes += numberBytes * (len(c.Config.Backoff) + len(c.Without) + len(c.Merged) + len(c.Awaits) + 2*len(c.Arrivals))
		for _, f := range slices.Concat(c.Config.Filters, c.Added) {
			bytes += quotedSize(f)
		}
		for _, m := range c.Moves {
			bytes += moveBytes
			for _, offsets := range m.Offsets {
				bytes += numberBytes * (1 + len(offsets))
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
