package storage

import (
	"errors"
	"fmt"
)

// Errors that a caller may want to handle. Match them with errors.Is. The typed errors below unwrap to one of these and
// carry details.
var (
	ErrClosed     = errors.New("storage: log is closed")
	ErrFailed     = errors.New("storage: log stopped after a failed write")
	ErrCorrupt    = errors.New("storage: data is corrupt")
	ErrNotFound   = errors.New("storage: no such entry")
	ErrOutOfRange = errors.New("storage: offset is out of range")
	ErrCold       = errors.New("storage: position is not in memory")
	ErrForeign    = errors.New("storage: data belongs to another cluster or partition")
	ErrVersion    = errors.New("storage: data was written by another version")
	ErrNoManifest = errors.New("storage: directory holds data but no manifest")
	ErrSequence   = errors.New("storage: entries do not continue the log")
	ErrTooLarge   = errors.New("storage: entry is too large")
	ErrRemoved    = errors.New("storage: log was removed")
	ErrPinned     = errors.New("storage: a snapshot rests on these entries")
)

// CorruptError names the damaged bytes, and exactly the entries and offsets that they hold. It unwraps to ErrCorrupt.
//
// To continue after the damage, a reader seeks to End. If Start == End, no records are damaged.
type CorruptError struct {
	Path       string // path of the file below the root of the FS
	Position   int64  // first damaged byte in the file
	FirstIndex Index  // entries [FirstIndex, EndIndex) are unreadable
	EndIndex   Index
	Start      Offset // offsets [Start, End) are unreadable
	End        Offset
	Reason     string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("storage: %s is corrupt at byte %d: %s (entries [%d, %d), offsets [%d, %d))",
		e.Path, e.Position, e.Reason, e.FirstIndex, e.EndIndex, e.Start, e.End)
}

func (e *CorruptError) Unwrap() error { return ErrCorrupt }

// FailedError is returned by every write after one write has failed. It unwraps to ErrFailed and to the cause.
//
// The log never retries a failed write. After a failed fsync the kernel marks the pages clean, so a second fsync would
// report success for data that is lost (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC
// 2020). Only reopening the log, which reads what the disk holds, shows what survived.
type FailedError struct {
	Op  string // the operation that failed first
	Err error
}

func (e *FailedError) Error() string {
	return fmt.Sprintf("storage: log stopped: %s: %v", e.Op, e.Err)
}

func (e *FailedError) Unwrap() []error { return []error{ErrFailed, e.Err} }

// UnreadableError means that the log cannot be opened, because the disk fails to read part of the active segment. The
// unreadable part may hold the entries that were acknowledged last. So Open neither cuts it off nor treats it as
// damage: the next attempt may be able to read it. Open changed nothing. The error unwraps to that of the kernel.
type UnreadableError struct {
	Path string
	Err  error
}

func (e *UnreadableError) Error() string {
	return fmt.Sprintf("storage: the active segment %s cannot be read: %v", e.Path, e.Err)
}

func (e *UnreadableError) Unwrap() error { return e.Err }

// ForeignError means that a file belongs to another cluster or partition. It unwraps to ErrForeign.
type ForeignError struct {
	Path            string
	Cluster         [16]byte
	Partition       uint64
	Segment         uint64 // 0 for a manifest or a snapshot
	WantedCluster   [16]byte
	WantedPartition uint64
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf("storage: %s belongs to cluster %x partition %d (file %d), not to cluster %x partition %d",
		e.Path, e.Cluster, e.Partition, e.Segment, e.WantedCluster, e.WantedPartition)
}

func (e *ForeignError) Unwrap() error { return ErrForeign }

// VersionError means that a file has a newer format than this program reads. It unwraps to ErrVersion.
type VersionError struct {
	Path    string
	Version uint32
	Reads   uint32 // the highest version that this program reads
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("storage: %s has format version %d; this binary reads up to %d", e.Path, e.Version, e.Reads)
}

func (e *VersionError) Unwrap() error { return ErrVersion }
