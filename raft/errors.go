package raft

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Errors that a caller may want to handle. The typed errors below unwrap to these and carry details.
var (
	// ErrNotLeader: nothing was written. Ask the leader. Retriable.
	ErrNotLeader = rpc.ErrNotLeader
	// ErrUnknownOutcome: this node lost leadership while the entry was in flight, so the entry may or may not be
	// committed. Retriable with the same sequence, because the leader recognises duplicates.
	ErrUnknownOutcome = rpc.ErrUnknownOutcome
	// ErrOverloaded: a queue is full, and nothing was written. Retriable after the delay.
	ErrOverloaded = errors.New("raft: overloaded")
	// ErrSequenceGap: an earlier batch of the producer is missing. Retriable from the expected sequence.
	ErrSequenceGap = errors.New("raft: gap in the producer's sequence")
	// ErrBadSequence: the batch overlaps published records only in part, or has other records than were published under
	// its sequence, or is older than the sequences that the partition remembers.
	ErrBadSequence = errors.New("raft: sequence overlaps published records")
	// errOtherRecords is a kind of ErrBadSequence.
	errOtherRecords = fmt.Errorf("%w, with other records", ErrBadSequence)
	// ErrProducerFenced: the producer has a newer epoch.
	ErrProducerFenced = errors.New("raft: producer fenced by a newer epoch")
	// ErrProducerExpired: the partition has forgotten the producer, which needs a new id.
	ErrProducerExpired = errors.New("raft: producer expired")
	// ErrOffset: the batch must get another offset than the next one.
	ErrOffset = errors.New("raft: other records came first")
	// ErrKey: the newest record of the key is not the one that the batch needs.
	ErrKey = errors.New("raft: the key has changed")
	// ErrUndecided: whether the batch may be stored depends on records in flight. Retriable after the delay.
	ErrUndecided = errors.New("raft: records in flight decide whether this batch may be stored")
	// ErrRepeatedID: two records of the batch have the same id.
	ErrRepeatedID = errors.New("raft: two records of one batch have the same id")
	// ErrTooLarge: the batch is larger than wire.MaxLargeBatch, or a control entry larger than MaxEntryBytes.
	ErrTooLarge = rpc.ErrTooLarge
	// ErrClosed: the group or partition was stopped.
	ErrClosed = rpc.ErrClosed
	// ErrFailed: a write failed, and the group stopped for good. The process is about to exit.
	ErrFailed = errors.New("raft: group failed")
	// ErrNoPeer: the request could not be sent, because there is no connection to that server.
	ErrNoPeer = rpc.ErrNoPeer
	// ErrRefused: this node never serves such a request.
	ErrRefused = rpc.ErrRefused
	// ErrFull: this replica's disk has no room for the entries.
	ErrFull = errors.New("raft: no room on disk")
	// ErrFormat: this version cannot read the bytes.
	ErrFormat = rpc.ErrFormat
	// ErrStable: term and vote are unreadable or contradict the log. The group does not start and does not vote.
	ErrStable = ballots.ErrStable
	// ErrLogLost: the log ends before an entry that it held according to the snapshot or the vote.
	ErrLogLost = errors.New("raft: the log lost entries")
	// ErrDiskStalled: a write takes so long that this node must not act as a healthy leader.
	ErrDiskStalled = errors.New("raft: disk stalled")
)

// OverloadedError says when to try again.
type OverloadedError struct {
	Limit      string // the limit that was reached: "partition queue" or "node memory"
	RetryAfter time.Duration
}

func (e *OverloadedError) Error() string {
	return fmt.Sprintf("raft: overloaded: %s is full, retry after %s", e.Limit, e.RetryAfter)
}
func (e *OverloadedError) Unwrap() error { return ErrOverloaded }

// SequenceError says which sequence the partition expected from a producer, and which one it got.
type SequenceError struct {
	Producer           uint64
	Sequence, Expected uint64
	reason             error // ErrSequenceGap, ErrBadSequence or errOtherRecords
}

func (e *SequenceError) Error() string {
	if e.reason == errOtherRecords {
		return fmt.Sprintf("raft: producer %d already published other records under sequence %d (next is %d): "+
			"a batch that is sent again must have the same bytes", e.Producer, e.Sequence, e.Expected)
	}
	return fmt.Sprintf("%v: producer %d sent sequence %d, expected %d", e.reason, e.Producer, e.Sequence, e.Expected)
}
func (e *SequenceError) Unwrap() error { return e.reason }

// DuplicateError says which records of a batch have ids that the partition has already. They are committed. Nothing was
// written.
type DuplicateError struct {
	Records        []DuplicateRecord // ordered by Index
	Quorum, Voters uint8
}

// DuplicateRecord is one record of a batch whose id is stored already.
type DuplicateRecord struct {
	Index  uint32         // position in the batch
	Offset storage.Offset // of the record that is stored
}

func (e *DuplicateError) Error() string {
	return fmt.Sprintf("raft: %d records of the batch are stored already", len(e.Records))
}

// OffsetError says which offset a batch should get, and which one it would get.
type OffsetError struct{ Expected, Next storage.Offset }

func (e *OffsetError) Error() string {
	return fmt.Sprintf("%v: the next offset is %d, not %d", ErrOffset, e.Next, e.Expected)
}
func (e *OffsetError) Unwrap() error { return ErrOffset }

// KeyError says what the newest record of the key is.
type KeyError struct{ Newest Newest }

func (e *KeyError) Error() string {
	switch {
	case e.Newest.End == 0:
		return ErrKey.Error() + ": it has no record"
	case e.Newest.Deleted:
		return fmt.Sprintf("%v: it was deleted at offset %d", ErrKey, e.Newest.End-1)
	}
	return fmt.Sprintf("%v: its newest record is at offset %d", ErrKey, e.Newest.End-1)
}
func (e *KeyError) Unwrap() error { return ErrKey }

// UndecidedError says when to try again.
type UndecidedError struct{ RetryAfter time.Duration }

func (e *UndecidedError) Error() string { return ErrUndecided.Error() }
func (e *UndecidedError) Unwrap() error { return ErrUndecided }

// ProducerError means that a producer may no longer publish with this id and epoch.
type ProducerError struct {
	Producer uint64
	Epoch    uint16 // the epoch of the request
	Current  uint16 // the newer epoch, for ErrProducerFenced
	reason   error  // ErrProducerFenced or ErrProducerExpired
}

func (e *ProducerError) Error() string {
	if e.reason == ErrProducerFenced {
		return fmt.Sprintf("%v: producer %d now has epoch %d, not %d", e.reason, e.Producer, e.Current, e.Epoch)
	}
	return fmt.Sprintf("%v: producer %d", e.reason, e.Producer)
}
func (e *ProducerError) Unwrap() error { return e.reason }

// LogLostError says how far the log should reach, and where it ends.
type LogLostError struct {
	Group    uint64
	Last     storage.Index // of the log
	Expected storage.Index // index of the newest snapshot; 0 if only a vote proves the loss
}

func (e *LogLostError) Error() string {
	if e.Expected == 0 {
		return fmt.Sprintf("raft: the log of group %d is empty, but the group has voted, so its files are lost: "+
			"restore them from a backup", e.Group)
	}
	return fmt.Sprintf("raft: the log of group %d ends at index %d, but index %d was durable", e.Group, e.Last, e.Expected)
}
func (e *LogLostError) Unwrap() error { return ErrLogLost }
