package catalog

import "time"

// Tiering says which records of a stream move from the disks of the nodes to object storage. A record moves if it
// exceeds either limit. Without limits no more records move, but those that have moved stay there. So a stream that
// once had a Tiering always has one.
type Tiering struct {
	After int64  `json:"after,omitempty"` // records that are older, in ms; 0: age does not count
	Bytes uint64 `json:"bytes,omitempty"` // the oldest records beyond this size of a partition; 0: no size limit
}

// Moves reports whether records move to the object store.
func (t *Tiering) Moves() bool { return t != nil && (t.After > 0 || t.Bytes > 0) }

// Age returns After as a duration.
func (t *Tiering) Age() time.Duration { return time.Duration(t.After) * time.Millisecond }

// compactedTieringError returns the error for a stream that asks for both compaction and tiered storage.
func compactedTieringError(stream string) error {
	return &StreamError{
		Stream: stream,
		Detail: "keeps the newest records of each key, and these have to stay on the nodes: " +
			"leave out either tiered storage or the limit for each key",
		reason: ErrUnsupported,
	}
}
