package raft

import "github.com/tidewire/tidewire/raft/internal/entryfmt"

// LargeBuffer is memory for one large batch, with room around it for the rest of an entry. So the partition can turn it
// into the entry without copying the batch.
type LargeBuffer struct{ entry []byte }

// NewLargeBuffer returns a buffer whose Bytes have this size.
func NewLargeBuffer(size int) *LargeBuffer {
	const windowBytes = 8
	size += entryfmt.HeaderBytes
	const trailerBytes = entryfmt.DescriptorBytes + entryfmt.IDBytes + windowBytes
	return &LargeBuffer{entry: make([]byte, size, size+trailerBytes)}
}

// Bytes returns the part for the batch. Other data may follow it there, which the partition overwrites.
func (l *LargeBuffer) Bytes() []byte { return l.entry[entryfmt.HeaderBytes:] }

// entryOf returns room for a header, followed by the batch. The batch must already be in l. If l is nil, entryOf copies
// the batch into a new buffer.
func (l *LargeBuffer) entryOf(batch []byte) []byte {
	if l == nil {
		l = NewLargeBuffer(len(batch))
		copy(l.Bytes(), batch)
	}
	return l.entry[:entryfmt.HeaderBytes+len(batch)]
}

// sizeHint estimates the size of the next entry, so that its buffer rarely has to grow, which would copy it.
type sizeHint struct {
	bytes int
	spare []byte // a large buffer that was not needed
}

// minBuffer is the smallest buffer of an entry.
const minBuffer = 512

// buffer returns a buffer for a header, a first batch of n bytes, and more batches up to the size of recent entries.
func (s *sizeHint) buffer(n int) []byte {
	need := entryfmt.HeaderBytes + n + entryfmt.DescriptorBytes
	if b := s.spare; cap(b) >= need {
		s.spare = nil
		return b[:entryfmt.HeaderBytes]
	}
	expected := min(s.bytes+s.bytes/8, entryfmt.HeaderBytes+MaxEntryBytes+MaxEntryBytes/8)
	return make([]byte, entryfmt.HeaderBytes, max(minBuffer, need, expected))
}

// grow makes room to append n bytes and then tail bytes. If it must copy, it at least doubles the capacity.
func grow(b []byte, n, tail int) []byte {
	if len(b)+n+tail <= cap(b) {
		return b
	}
	c := max(2*cap(b), len(b)+n+tail)
	return append(make([]byte, 0, c), b...)
}

// fit updates the estimate with the size of a sealed entry. It returns the entry in a buffer that
// wastes little memory, because the log keeps the entry in memory until newer ones replace it. If the
// old buffer was much too large, fit keeps it for the next entry, as long as large entries are likely.
func (s *sizeHint) fit(b []byte) []byte {
	if len(b) > 2*MaxEntryBytes { // a large batch says nothing about the next entry
		return b
	}
	if len(b) > s.bytes {
		s.bytes = len(b)
	} else {
		s.bytes -= (s.bytes - len(b)) / 4
	}
	if cap(b) <= 2*len(b) || cap(b)-len(b) <= minBuffer {
		return b
	}
	if cap(b) <= 4*s.bytes {
		s.spare = b
	}
	return append(make([]byte, 0, len(b)), b...)
}
