package raft

import (
	"iter"

	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// These types are defined and documented in the internal packages. The aliases let callers name them.
type (
	ServerID       = rpc.ServerID
	Member         = rpc.Member
	Descriptor     = entryfmt.Descriptor
	RecordsRequest = rpc.RecordsRequest
)

// These errors carry details, and unwrap to the Err variables.
type (
	NotLeaderError = rpc.NotLeaderError
	VersionError   = rpc.VersionError
	StableError    = ballots.StableError
)

// MaxEntryBytes is the largest total size of the batches in one entry, unless it has only a large batch.
const MaxEntryBytes = entryfmt.MaxEntryBytes

// Batches returns the batches of an entry from a partition's log, one after the other, as their producers encoded them.
// It returns nil for an entry without records (control and void entries). The result aliases e.Payload and is valid as
// long as that.
func Batches(e storage.Entry) []byte { return entryfmt.Batches(e) }

// BatchCount returns the number of batches in Batches(e).
func BatchCount(e storage.Entry) int { return entryfmt.BatchCount(e) }

// Descriptors returns a description of each batch of the entry e, in the order of Batches(e), with the offset of its
// first record. For an entry without records it returns none.
//
// Error: ErrFormat if e is not an entry of a partition.
func Descriptors(e storage.Entry) (iter.Seq[Descriptor], error) { return entryfmt.Descriptors(e) }
