package client

import (
	"time"
)

// StreamConfig describes the stream that CreateStream creates. Only Name is required.
type StreamConfig struct {
	Name       string        // 1 to 128 characters of A-Z a-z 0-9 _ - and dot
	Subjects   []string      // filters for the subjects that the stream captures; none: Name and Name.>
	Partitions int           // default 1
	Replicas   int           // default: that of the cluster
	MaxAge     time.Duration // how long records are kept; 0: for ever
	MaxBytes   uint64        // kept in each partition; 0: no limit
	MaxRecords uint64        // kept in each partition; 0: no limit
	KeepLatest int           // how many of the newest records of each key are kept, at most 64; 0: all
}

// Stream describes one stream and its partitions. The state of a partition comes from its
// leader. If the leader does not answer, it comes from the node that answered the request.
type Stream struct {
	ID         uint64
	Name       string
	Subjects   []string
	Created    time.Time
	Replicas   int
	MaxAge     time.Duration
	MaxBytes   uint64
	MaxRecords uint64
	Deleted    bool // the data are kept for a grace time
	Partitions []Partition

	// MaxRecordBytes is the largest size of a record's key, value and headers. 0 means the default, 1 MiB. Up to the
	// default, a record must also fit into 1 MiB with its subject and about 50 more bytes. Package admin changes it.
	MaxRecordBytes int

	// Compacted is true if the stream keeps only the newest records of each key, as a KV bucket does.
	Compacted bool
}

// Partition is one log of a stream.
type Partition struct {
	Number        uint32
	Leader        uint64 // node id; 0: no leader answers, and the fields below may be 0 or out of date
	LeaderAddress string // empty: not known
	Epoch         uint64
	LogStart      uint64 // offset of the first record that is still stored
	HighWatermark uint64 // offset that the next record will get; readers see the records below it
	Bytes         uint64 // disk space on the node that answered; each replica uses about as much
	Skipped       uint64 // offsets from LogStart on that a recovery or a restore has skipped after a loss
}

// Records returns how many records the stream has at most. It counts offsets, so it includes the records in the middle of
// a partition that are compacted, erased or expired.
func (s *Stream) Records() uint64 {
	var n uint64
	for _, p := range s.Partitions {
		n += p.HighWatermark - p.LogStart - p.Skipped
	}
	return n
}

// Bytes returns the disk space of the stream, counting one replica of each partition.
func (s *Stream) Bytes() uint64 {
	var n uint64
	for _, p := range s.Partitions {
		n += p.Bytes
	}
	return n
}
