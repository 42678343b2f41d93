package storage

import "bytes"

// This file tells a corrupted last write from a torn one. No later write proves that the last write was synced. But a
// crash omits whole sectors of a write, and these still hold the zeros that the log wrote ahead. So a bad frame without
// a sector of zeros did reach the disk, and was corrupted afterwards.

const (
	sectorBytes = 512
	// shortWriteBytes is how many zeros at the end of a frame count as a write that has ended within a sector.
	shortWriteBytes = 16
)

// reachedDisk reports whether every sector of [from, to) was written. proven is the position up to which the file is
// known to be synced, and so where the last write began.
func (s *segment) reachedDisk(scan *scanner, proven, from, to int64) (bool, error) {
	// A recycled file has zeros only up to here. Beyond, a missing sector has old bytes, and cannot be recognised.
	if s.meta.reused && to > s.zeroedTo(proven) {
		return false, nil
	}
	// A write can also stop within a sector, which leaves zeros at the end of the frame.
	last, err := scan.bytes(to-shortWriteBytes, shortWriteBytes)
	if err != nil || len(last) < shortWriteBytes || allZero(last) {
		return false, err
	}
	for from < to {
		next := min(roundUp(from+1, sectorBytes), to)
		if b, err := scan.bytes(from, next-from); err != nil || allZero(b) {
			return false, err
		}
		from = next
	}
	return true, nil
}

func allZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// corruptTail returns the range of frames after the last good one that are corrupt, not torn; nil if there are none.
// Such a frame has reached the disk, has records, and has a header that continues the log in the same term.
func (s *segment) corruptTail(scan *scanner, proven int64) (*gap, error) {
	from := scan.at
	for {
		b, err := scan.bytes(scan.at.position, frameBytes)
		if err != nil {
			return nil, err
		}
		f, bad := decodeFrame(b, s.seed)
		continues := bad == "" && scan.mismatch(&f) == "" && f.term == from.term
		hasRecords := f.records > 0 && f.records <= f.length
		if !continues || !hasRecords {
			break
		}
		if int64(f.synced) == scan.at.position { // a new write began with this frame
			proven = scan.at.position
		}
		complete, err := s.reachedDisk(scan, proven, scan.at.position, scan.at.position+f.size())
		if err != nil {
			return nil, err
		}
		if !complete {
			break
		}
		scan.advance(&f)
	}
	if scan.at == from {
		return nil, nil
	}
	return &gap{from: from, to: scan.at, reason: "the checksum is wrong"}, nil
}
