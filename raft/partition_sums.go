package raft

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// maxSums is the number of batches of one producer whose checksums a partition
	// remembers. It is the number of batches that a producer may have in flight.
	maxSums = wire.MaxInFlightBatches
	// maxSummed is the number of producers with remembered checksums: those that published last. That needs at most 16
	// MiB. Like the limits in partition_producers.go, it is part of the state machine.
	maxSummed = 4096
)

// batchSum distinguishes different batches with the same sequence.
type batchSum struct {
	count uint32 // records
	sum   uint32 // the batch's own CRC-32C, which covers everything except its length (proto/wire)
}

// batchSums lists the last batches of one producer, with consecutive sequences.
type batchSums []batchSum

// add appends batches. When the slice has twice maxSums of them, it drops the older half.
func (s *batchSums) add(more ...batchSum) {
	for _, b := range more {
		if len(*s) == 2*maxSums {
			*s = (*s)[:copy(*s, s.kept())]
		}
		*s = append(*s, b)
	}
}

// kept returns the last maxSums batches. Only these are used, so they are the same on every replica.
func (s batchSums) kept() batchSums { return s[max(0, len(s)-maxSums):] }

// allow reports whether the batch b, which begins at sequence, can be a repetition of a remembered batch. end is the
// sequence after the last remembered batch. A batch that is older than all of them cannot be checked, and is allowed.
func (s batchSums) allow(end, sequence uint64, b batchSum) bool {
	kept := s.kept()
	for i := len(kept) - 1; i >= 0; i-- {
		begin := end - uint64(kept[i].count)
		if sequence >= begin {
			return sequence == begin && b == kept[i]
		}
		end = begin
	}
	return sequence+uint64(b.count) <= end
}

// firstBatch returns the size and the checksum of the batch at the start of b. ok is false if there is no whole batch.
func firstBatch(b []byte) (size int, sum uint32, ok bool) {
	if len(b) < 8 {
		return 0, 0, false
	}
	size = int(binary.LittleEndian.Uint32(b)) + 4
	return size, binary.LittleEndian.Uint32(b[4:]), size >= 8 && size <= len(b)
}
