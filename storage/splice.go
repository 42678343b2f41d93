package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
)

// This file rebuilds an entry that is corrupt on every replica, if the copies are corrupt in different places. Each
// replica sends the Remains of its copy, and Splice combines their good parts until the checksum matches.

// Remains are the bytes of a corrupt entry: the seed of its segment (u32), followed by its frame.
type Remains []byte

const seedBytes = 4

// Remains returns the bytes of the corrupt entry i; nil if it is not corrupt, or if its header cannot be found. If the
// header is invalid, or the payload cannot be read, the result has only the seed and the header.
func (l *Log) Remains(i Index) Remains {
	_, err := l.Entry(i)
	damage, corrupt := errors.AsType[*CorruptError](err)
	l.mu.RLock()
	if !corrupt || l.checkEntryLocked(i) != nil {
		l.mu.RUnlock()
		return nil
	}
	s := l.segmentOf(i)
	end := l.endLocked(s)
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()
	if s.hold() != nil {
		return nil
	}
	defer s.release()
	scan := s.scanner(end)
	seed := binary.LittleEndian.AppendUint32(nil, s.seed)
	// The frame that begins the damaged range is the only one whose position is certain. Keep its header as a fallback.
	var header Remains
	b, err := scan.bytes(damage.Position, frameBytes)
	if err == nil && i == damage.FirstIndex && !allZero(b) {
		header = slices.Concat(seed, b)
	}
	// Follow the lengths in the headers from the start of the damage to entry i.
	for pos := damage.Position; ; {
		b, err := scan.bytes(pos, frameBytes)
		f, bad := decodeFrame(b, s.seed)
		if err != nil || bad != "" || f.index > i {
			return header
		}
		if f.index == i {
			b, err = scan.bytes(pos, min(f.size(), maxRemains))
			if err != nil || int64(len(b)) < f.size() {
				return header
			}
			return append(seed, b...)
		}
		pos += f.size()
	}
}

const (
	maxRemains = 4 << 20
	// Splice cuts the payload into at most splicePieces pieces, and tries each of at most spliceCopies copies for each
	// piece: 3^5 = 243 combinations. So the checksum accepts a wrong combination less than once in ten million entries,
	// and each batch has its own checksum too.
	spliceCopies = 3
	splicePieces = 5
)

// Splice puts an entry together from copies that are corrupt in different places. The result has the header of r, and
// matches its checksum.
func (r Remains) Splice(others []Remains) (Entry, bool) {
	const head = seedBytes + frameBytes
	if len(r) < head {
		return Entry{}, false
	}
	seed := binary.LittleEndian.Uint32(r)
	f, bad := decodeFrame(r[seedBytes:], seed)
	if bad != "" || f.size() != int64(len(r)-seedBytes) {
		return Entry{}, false
	}
	copies := [][]byte{r[head:]}
	for _, o := range others {
		same := func(c []byte) bool { return slices.Equal(c, o[head:]) }
		if len(o) == len(r) && len(copies) < spliceCopies && !slices.ContainsFunc(copies, same) {
			copies = append(copies, o[head:])
		}
	}
	out := slices.Clone(r)
	// try fills the pieces between cuts with each combination of the copies, until out matches the checksum.
	var try func(cuts []int) bool
	try = func(cuts []int) bool {
		if len(cuts) == 1 {
			return f.verify(out[seedBytes:], seed)
		}
		for _, c := range copies {
			copy(out[head+cuts[0]:], c[cuts[0]:cuts[1]])
			if try(cuts[1:]) {
				return true
			}
		}
		return false
	}
	if !try(cutsBetweenDifferences(copies)) {
		return Entry{}, false
	}
	return f.entry(out[head:][:f.length]), true
}

// Resembles reports whether r is a corrupt copy of e.
//
// If r's header has the index, term, type, offsets and length of e, then the time or the payload must match too. A copy
// of another entry passes this test only if the corruption has turned its term into exactly that of e. If the header
// differs, it may be the corrupt part. Then e must match the checksum in r.
func (r Remains) Resembles(e Entry) bool {
	if len(r) < seedBytes+frameBytes {
		return false
	}
	f, _ := decodeFrame(r[seedBytes:], 0)
	want := f
	want.index = e.Index
	want.term = e.Term
	want.kind = e.Type
	want.base = e.Base
	want.records = e.Records
	want.length = uint32(len(e.Payload))
	if f == want {
		return f.time == e.Time || bytes.HasPrefix(r[seedBytes+frameBytes:], e.Payload)
	}
	// encode is called only to compute want.crc.
	want.encode(make([]byte, frameBytes), binary.LittleEndian.Uint32(r), e.Payload)
	return want.crc == f.crc
}

// cutsBetweenDifferences returns the positions at which Splice cuts the copies into pieces: both ends, and the end of
// each of the longest runs in which all copies agree.
func cutsBetweenDifferences(copies [][]byte) []int {
	type run struct{ end, length int }
	var runs []run
	last := -1
	for i, b := range copies[0] {
		if slices.ContainsFunc(copies[1:], func(c []byte) bool { return c[i] != b }) {
			if last >= 0 && i > last+1 {
				runs = append(runs, run{end: i, length: i - last})
			}
			last = i
		}
	}
	slices.SortStableFunc(runs, func(a, b run) int { return cmp.Compare(b.length, a.length) })
	cuts := []int{0, len(copies[0])}
	for _, r := range runs[:min(len(runs), splicePieces-1)] {
		cuts = append(cuts, r.end)
	}
	slices.Sort(cuts)
	return cuts
}
