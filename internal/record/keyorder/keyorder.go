// Package keyorder decides which record of a key is the newest, if Kafka clients have written the key to several
// partitions. The Go client and the node must agree on that.
package keyorder

import "cmp"

// Replaced is the value of the header Tidewire-Deleted in a tombstone for a value that another record has replaced.
// Such a tombstone counts as older than all records in other partitions. Otherwise one delete would delete the key
// several times, and a create could succeed after each.
const Replaced = "replaced"

// Version is the place of a record among those of its key.
type Version struct {
	Stored int64  `json:"stored"` // Unix ms; 0 for a tombstone with Replaced
	Rank   uint32 `json:"rank"`
	Offset uint64 `json:"offset"`
}

// Rank is 0 for the partition that native clients choose for a key, and differs for all others. The higher rank wins
// within a millisecond: a native client writes to its own partition only while it knows of no other.
func Rank(partition, native uint32) uint32 {
	if partition == native {
		return 0
	}
	return partition + 1
}

// Compare is positive if v is newer than w.
func (v Version) Compare(w Version) int {
	return cmp.Or(cmp.Compare(v.Stored, w.Stored), cmp.Compare(v.Rank, w.Rank), cmp.Compare(v.Offset, w.Offset))
}
