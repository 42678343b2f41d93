package api

import "github.com/tidewire/tidewire/internal/catalog"

// ConsumerRange chooses consumers for a page of a list. The zero value chooses all.
type ConsumerRange struct {
	Stream uint64 `json:",omitempty"` // 0: all streams
	Name   string `json:"-"`          // empty: all names
	After  string `json:",omitempty"` // only names that sort after this one
	Most   int    `json:",omitempty"` // a node may stop after this number of names; 0: no limit
}

// ConsumerPage has all states of a ConsumerRange up to the name Through. It may also have some states outside of that.
type ConsumerPage struct {
	Catalog *catalog.State // the version of the catalog that all States agree with
	States  []ConsumerState
	Silent  []SilentPartition   // the partitions that did not answer
	Through string              // empty: up to the last name
	Kafka   map[ConsumerIn]bool // the consumers that only Kafka clients use
}

// ConsumerIn identifies a consumer. Teams can use the same name in different streams.
type ConsumerIn struct {
	Stream uint64
	Name   string
}

// HasStream reports whether the range includes a stream.
func (r ConsumerRange) HasStream(id uint64) bool { return r.Stream == 0 || r.Stream == id }

// HasName reports whether a name is in the part of the range that ends with through; see ConsumerPage.
func (r ConsumerRange) HasName(name, through string) bool {
	return name > r.After && (through == "" || name <= through)
}
