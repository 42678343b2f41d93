package storage

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
)

// scanChunk is how many bytes a scanner reads at a time.
const scanChunk = 256 << 10

// scanner walks through the frames of a segment file in order and verifies each. It reads through a window, so a
// payload that it returns is valid until the next call that moves the window.
//
// A frame is good if its checksum is right and it is also the expected frame: it has
// the next index and the next offset, and it records the CRC of the previous frame.
type scanner struct {
	file  io.ReaderAt
	seed  uint32
	chunk int // bytes to read at a time
	end   int64
	known mark // the exact state at some position up to end; if its position is 0, none is known

	at      mark // the state before the next frame
	chained bool // at.crc is known, so the next frame must name it as its predecessor

	window []byte
	start  int64 // position of window[0]

	largest int // if above 0, a frame with more payload bytes is a *LargeError

	compacted bool // the segment is compacted: indexes and offsets may be missing
	lenient   bool // treat unreadable blocks as damage, not as an error
	inUse     bool // the caller still uses bytes of the window, so next must not search for the good frame after a bad one
}

// These are the values for the argument chained of moveTo.
const (
	knownCRC   = true
	unknownCRC = false
)

// moveTo makes the frame at m the next one. chained says whether m.crc is known. The window stays as it is.
func (s *scanner) moveTo(m mark, chained bool) {
	s.at = m
	s.chained = chained
}

// bytes returns the bytes [pos, pos+n) of the file, or fewer at the end of the file or of the scan.
func (s *scanner) bytes(pos, n int64) ([]byte, error) {
	n = min(n, s.end-pos)
	if n <= 0 {
		return nil, nil
	}
	if windowEnd := s.start + int64(len(s.window)); pos < s.start || pos+n > windowEnd {
		if err := s.fill(pos, n); err != nil {
			return nil, err
		}
	}
	from := pos - s.start
	length := int64(len(s.window))
	return s.window[min(from, length):min(from+n, length)], nil
}

// fill makes the window begin at pos and hold at least n bytes, if the file has that many.
func (s *scanner) fill(pos, n int64) error {
	// Keep the part of the old window that overlaps the new one, so that it is not read twice.
	keep := s.window[:0]
	if off := pos - s.start; off >= 0 && off < int64(len(s.window)) {
		keep = s.window[off:]
	}
	size := min(max(n, int64(s.chunk)), s.end-pos)
	buf := s.window[:0]
	tooSmall := int64(cap(buf)) < size
	oversized := cap(buf) > LargeEntry && size <= LargeEntry // do not keep the memory of one large entry for ever
	if tooSmall || oversized {
		buf = make([]byte, 0, size)
	}
	buf = append(buf, keep...)
	s.window = buf
	s.start = pos
	if int64(len(buf)) >= size {
		return nil
	}
	rest := buf[len(buf):size]
	read, err := s.file.ReadAt(rest, pos+int64(len(buf)))
	if err != nil && !errors.Is(err, io.EOF) {
		if !s.lenient {
			return err
		}
		read, err = s.readBlocks(rest, pos+int64(len(buf)))
		if err != nil {
			return err
		}
	}
	s.window = buf[:len(buf)+read]
	return nil
}

// readBlocks reads b block by block. It leaves zeros, which never decode as a frame, for each block that the disk
// cannot read. It returns an error if the file cannot be opened, because that says nothing about its blocks.
func (s *scanner) readBlocks(b []byte, pos int64) (int, error) {
	const block = 4 << 10
	done := 0
	for done < len(b) {
		n := min(block-int((pos+int64(done))%block), len(b)-done)
		got, err := s.file.ReadAt(b[done:done+n], pos+int64(done))
		if errors.Is(err, io.EOF) {
			return done + got, nil
		}
		if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Op == "open" {
			return 0, err
		}
		if err != nil {
			clear(b[done : done+n])
		}
		done += n
	}
	return done, nil
}

// buffered reports whether the next frame can be examined without moving the window.
func (s *scanner) buffered() bool {
	have := s.start + int64(len(s.window))
	if s.at.position < s.start || s.at.position+frameBytes > have {
		return false
	}
	f, reason := decodeFrame(s.window[s.at.position-s.start:], s.seed)
	// The header is enough to reject a bad frame, but a good header needs its whole frame in the window.
	return reason != "" || s.at.position+f.size() <= have
}

// frameAt returns the frame at pos. It checks the checksum, but not whether the
// frame fits its place in the log. If there is no good frame, reason says why.
func (s *scanner) frameAt(pos int64) (f frame, payload []byte, reason string, err error) {
	b, err := s.bytes(pos, frameBytes)
	if err != nil {
		return frame{}, nil, "", err
	}
	f, reason = decodeFrame(b, s.seed)
	if reason != "" {
		return f, nil, reason, nil
	}
	if pos+f.size() > s.end {
		return f, nil, "the frame is longer than the rest of the segment", nil
	}
	if s.largest > 0 && int(f.length) > s.largest && !s.inUse { // with inUse, the window has the frame already
		return f, nil, "", &LargeError{Bytes: int(f.length)}
	}
	b, err = s.bytes(pos, f.size())
	if err != nil {
		return f, nil, "", err
	}
	if int64(len(b)) < f.size() {
		return f, nil, "the file ends within the frame", nil
	}
	if !f.verify(b, s.seed) {
		return f, nil, "the checksum is wrong", nil
	}
	return f, b[frameBytes : frameBytes+int(f.length)], "", nil
}

// mismatch says why f, whose checksum is right, is not the expected next frame. It returns "" if it is.
func (s *scanner) mismatch(f *frame) string {
	// In a compacted segment, an index may repeat, and indexes and offsets may skip values.
	indexFits := f.index == s.at.index+1 || (s.compacted && f.index >= s.at.index)
	offsetFits := f.base == s.at.offset || (s.compacted && f.base > s.at.offset)
	switch {
	case !indexFits:
		return "the frame has the wrong index"
	case !offsetFits:
		return "the frame has the wrong offset"
	case s.chained && f.previous != s.at.crc:
		return "the frame does not follow the previous one"
	case s.at.position < s.known.position && s.at.position+f.size() > s.known.position:
		return "the frame extends past the end of a known frame"
	}
	return ""
}

// advance moves the scanner past f.
func (s *scanner) advance(f *frame) {
	s.at = mark{position: s.at.position + f.size(), index: f.index, term: f.term, offset: f.end(), crc: f.crc}
	s.chained = true
}

// gap is a range without a readable frame.
type gap struct {
	from, to mark // the state before and after; to.position is where the next frame begins
	reason   string
}

// errNotGood means that next found a bad frame while the caller still uses the window.
var errNotGood = errors.New("storage: the next frame is not good")

// next returns the next frame and moves past it. If that frame is not good, next returns a gap
// instead and moves to the next good frame. io.EOF means that there are no more good frames. If
// the end of the segment is known exactly, it also means that the scanner has reached that end.
func (s *scanner) next() (f frame, payload []byte, g *gap, err error) {
	if g := s.checkKnown(); g != nil {
		return frame{}, nil, g, nil
	}
	if s.at.position+frameBytes > s.end {
		return frame{}, nil, nil, io.EOF
	}
	f, payload, reason, err := s.frameAt(s.at.position)
	if err != nil {
		return frame{}, nil, nil, err
	}
	if reason == "" {
		reason = s.mismatch(&f)
		if reason == "" {
			s.advance(&f)
			return f, payload, nil, nil
		}
	}
	if s.inUse {
		// The search for the next good frame would move the window under the caller.
		return frame{}, nil, nil, errNotGood
	}
	g, err = s.resynchronise(reason)
	return frame{}, nil, g, err
}

// checkKnown compares the scan with s.known, a state that the caller is sure of, such as the end of a sealed segment.
// If the scan has reached that position with another index or offset, or no frame fits before it, checkKnown moves
// there and returns the gap.
func (s *scanner) checkKnown() *gap {
	from := s.at
	left := s.known.position - s.at.position
	// The scan disagrees with the known state in one of two ways: too few bytes are left before it for a frame, or the
	// scan has arrived there with other numbers.
	noRoom := left > 0 && left < frameBytes
	matches := from.index == s.known.index && from.offset == s.known.offset
	wrongState := left == 0 && !matches
	if !noRoom && !wrongState {
		return nil
	}
	s.moveTo(s.known, knownCRC)
	return &gap{from: from, to: s.known, reason: "entries are missing"}
}

// resynchronise finds the next good frame after a bad one and moves there. It searches no further than the known
// position, because the state there is certain. If there is no good frame, it returns io.EOF and does not move.
func (s *scanner) resynchronise(reason string) (*gap, error) {
	from := s.at
	stop := s.end
	toKnown := from.position < s.known.position
	if toKnown {
		stop = s.known.position
	}
	s.chunk = max(s.chunk, scanChunk)
	// A payload may contain bytes that look like a header. So each candidate must fit between the states around the
	// gap, and then pass its checksum, which is the most expensive test.
	for pos := from.position; ; {
		var err error
		pos, err = s.candidate(pos+frameAlign, stop)
		if err != nil {
			return nil, err
		}
		if pos < 0 {
			break
		}
		b, err := s.bytes(pos, frameBytes)
		if err != nil {
			return nil, err
		}
		f, bad := decodeFrame(b, s.seed)
		if bad != "" || !s.plausible(&f, from, pos) || pos+f.size() > stop {
			continue
		}
		beyondKnown := f.index > s.known.index || f.end() > s.known.offset
		if toKnown && beyondKnown {
			continue
		}
		_, _, bad, err = s.frameAt(pos)
		if err != nil {
			return nil, err
		}
		if bad != "" {
			continue
		}
		// The term of the entry before f is unknown. f's own term is an upper bound, and the next frames are checked
		// against it.
		s.moveTo(mark{position: pos, index: f.index - 1, term: f.term, offset: f.base, crc: f.previous}, knownCRC)
		return &gap{from: from, to: s.at, reason: reason}, nil
	}
	if toKnown {
		// No good frame precedes the known position, so the gap extends to it.
		s.moveTo(s.known, knownCRC)
		return &gap{from: from, to: s.known, reason: reason}, nil
	}
	return nil, io.EOF
}

// candidate returns the first 8-byte boundary, from pos on, where the bytes look like a frame
// header: they have the segment's tag and an index. It returns -1 if there is none before stop.
// This is the inner loop of recovery, which also searches the zeros after the end of the log.
func (s *scanner) candidate(pos, stop int64) (int64, error) {
	const indexField, tagField = 16, 62 // positions in a frame header; see format.go
	le := binary.LittleEndian
	tag := uint16(s.seed)
	for pos+frameBytes <= stop {
		b, err := s.bytes(pos, frameBytes)
		if err != nil {
			return 0, err
		}
		if len(b) < frameBytes {
			return -1, nil // the end of the file
		}
		b = s.window[pos-s.start:]
		b = b[:min(int64(len(b)), stop-pos)]
		for len(b) >= frameBytes {
			if le.Uint16(b[tagField:]) == tag && le.Uint64(b[indexField:]) != 0 {
				return pos, nil
			}
			b = b[frameAlign:]
			pos += frameAlign
		}
	}
	return -1, nil
}

// plausible reports whether f can be at pos, if the state at from is known and everything in between is unreadable. It
// checks that no more entries are missing than fit in between.
func (s *scanner) plausible(f *frame, from mark, pos int64) bool {
	if s.compacted {
		return f.index >= from.index && f.base >= from.offset && int64(f.synced) <= pos
	}
	room := Index(pos-from.position) / frameBytes
	indexFits := f.index > from.index && f.index-from.index-1 <= room
	return indexFits && f.base >= from.offset && int64(f.synced) <= pos
}
