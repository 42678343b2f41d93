package storage

import "bytes"

// No later write proves that the last one was synced. But a crash leaves sectors of a write out, and these still have
// the zeros that the log wrote ahead. So a bad frame without such a sector has reached the disk, and was corrupted.

const (
	sectorBytes = 512
	// shortWriteBytes is how many zeros at the end of a frame count as a write that has ended within a sector.
	shortWriteBytes = 16
)

// arrived reports whether no sector of [from, to) is missing from a write that began at proven.
func (s *segment) arrived(scan *scanner, proven, from, to int64) (bool, error) {
	if s.meta.reused && to > s.zeroedTo(proven) { // a missing sector has old bytes there
		return false, nil
	}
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

// corruptTail returns the bad frames after the last good one that have arrived, have records, and whose headers
// continue the log in the same term; nil if there is none.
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
		if int64(f.synced) == scan.at.position {
			proven = scan.at.position
		}
		whole, err := s.arrived(scan, proven, scan.at.position, scan.at.position+f.size())
		if err != nil {
			return nil, err
		}
		if !whole {
			break
		}
		scan.advance(&f)
	}
	if scan.at == from {
		return nil, nil
	}
	return &gap{from: from, to: scan.at, reason: "the checksum is wrong"}, nil
}
