package wire

import (
	"encoding/binary"
	"errors"
	"math"
)

// Builder encodes one batch at a time, in place. Once its buffer is large enough, it does not allocate.
//
// A batch starts with a single subject. The first record with a different
// subject turns it into a mixed batch. A Builder is not safe for concurrent use.
type Builder struct {
	buf      []byte // buf[start:] is the batch so far
	start    int
	base     int    // position of the first record in buf
	subject  []byte // the subject of the batch, if it is not mixed
	mixed    bool
	count    int
	baseTime int64
	limit    int
	large    bool   // see AllowLarge
	spare    []byte // memory for mixing and compressing
}

// ErrFull means that the record does not fit into this batch. Call Finish and begin another batch.
var ErrFull = errors.New("wire: the batch is full")

// Reset begins a batch of at most limit bytes (and at most MaxBatch) after the contents of buf. If you pass
// buf[:HeaderBytes], there is room for the frame header of a PUBLISH before the batch (see PutPublishHeader). buf
// belongs to the builder until Finish.
func (b *Builder) Reset(buf []byte, limit int) {
	*b = Builder{buf: buf, start: len(buf), limit: min(limit, MaxBatch), subject: b.subject[:0], spare: b.spare[:0]}
}

// AllowLarge lets a record that exceeds MaxBatch have a large batch of its own, until the next Reset.
func (b *Builder) AllowLarge() { b.large = true }

// Count returns the number of records in the batch so far.
func (b *Builder) Count() int { return b.count }

// Size returns the size that the batch would have without compression, or 0 before the first record.
func (b *Builder) Size() int { return len(b.buf) - b.start }

// Append adds a record. time is in Unix milliseconds. The builder does not keep the slices.
//
// Errors: ErrFull; *TooLargeError if the record is too large for any batch with this limit; *NameError for an invalid
// subject; *MalformedError for an invalid header name. After an error the batch is unchanged.
func (b *Builder) Append(subject string, key, value []byte, headers []Header, time int64) error {
	first := b.count == 0
	same := !first && !b.mixed && string(b.subject) == subject
	if !same {
		if err := ValidSubject(subject); err != nil {
			return err
		}
	}
	baseTime := b.baseTime
	if first {
		baseTime = time
	}
	for _, h := range headers {
		if !validHeaderName(h.Name) {
			return malformed("record", "a header name of %d bytes: it must have 1 to %d bytes of UTF-8",
				len(h.Name), MaxHeaderName)
		}
	}
	size := fieldBytes(key, value, headers)
	limit := b.limit
	alone := aloneBytes(subject, size)
	switch {
	case alone <= limit:
	case !b.large || alone <= MaxBatch:
		return &TooLargeError{What: "record", Size: uint64(alone), Limit: uint64(limit)}
	case !first:
		return ErrFull
	default:
		if err := checkLarge(alone, len(value)); err != nil {
			return err
		}
		limit = alone
	}
	size += uvarintLen(zigzag(time - baseTime))
	mix := b.mixed || !first && !same // whether the batch is mixed with this record
	if mix {
		size += uvarintLen(uint64(len(subject))) + len(subject)
	}
	grow := uvarintLen(uint64(size)) + size
	if first {
		grow += batchFixed + len(subject)
	}
	if mix && !b.mixed { // each earlier record grows by the subject and at most one byte of its length
		grow += b.count * (uvarintLen(uint64(len(b.subject))) + len(b.subject) + 1)
	}
	if b.Size()+grow > limit || b.count == math.MaxUint16 {
		return ErrFull
	}
	if first {
		b.begin(subject, time)
	}
	if mix && !b.mixed {
		b.mix()
	}
	dst := binary.AppendUvarint(b.buf, uint64(size))
	dst = binary.AppendVarint(dst, time-b.baseTime)
	if mix {
		dst = appendString(dst, subject)
	}
	dst = appendBytes(dst, key)
	dst = binary.AppendUvarint(dst, uint64(len(headers)))
	for _, h := range headers {
		dst = appendBytes(dst, h.Name)
		dst = appendBytes(dst, h.Value)
	}
	b.buf = append(dst, value...)
	b.count++
	return nil
}

// fieldBytes returns the size of a record from its key on.
func fieldBytes(key, value []byte, headers []Header) int {
	size := uvarintLen(uint64(len(key))) + len(key) + uvarintLen(uint64(len(headers))) + len(value)
	for _, h := range headers {
		size += uvarintLen(uint64(len(h.Name))) + len(h.Name) + uvarintLen(uint64(len(h.Value))) + len(h.Value)
	}
	return size
}

// aloneBytes returns the size of a batch with one record. Its subject is in the header, and its time delta takes one byte.
func aloneBytes(subject string, fields int) int {
	return batchFixed + len(subject) + uvarintLen(uint64(fields+1)) + fields + 1
}

// begin appends the batch header, with the subject and time of the first record. Finish fills in the other fields.
func (b *Builder) begin(subject string, time int64) {
	b.baseTime = time
	b.subject = append(b.subject[:0], subject...)
	b.buf = append(b.buf, make([]byte, batchFixed)...)
	b.buf[b.start+28] = byte(len(subject))
	b.buf = append(b.buf, subject...)
	b.base = len(b.buf)
}

// mix inserts the subject into each of the records so far.
func (b *Builder) mix() {
	b.spare = append(b.spare[:0], b.buf[b.base:]...)
	b.buf = b.buf[:b.start+batchFixed]
	b.buf[b.start+28] = 0
	b.base = len(b.buf)
	b.mixed = true
	for rest := b.spare; len(rest) > 0; {
		length, n := uvarint(rest)
		rec := rest[n : n+int(length)]
		rest = rest[n+int(length):]
		_, n = varint(rec)
		b.buf = binary.AppendUvarint(b.buf, length+uint64(uvarintLen(uint64(len(b.subject)))+len(b.subject)))
		b.buf = append(b.buf, rec[:n]...)
		b.buf = appendBytes(b.buf, b.subject)
		b.buf = append(b.buf, rec[n:]...)
	}
}

// Finish completes the batch and returns the buffer that was given to Reset, with the batch after its earlier contents.
// The batch must have a record. Call Reset before you use the builder again.
//
// If zstd is true, the records are compressed, unless that would make them longer or the batch is large.
func (b *Builder) Finish(sequence uint64, zstd bool) []byte {
	if b.count == 0 {
		panic("wire: Finish of a batch without records")
	}
	h := b.buf[b.start:]
	h[8] = batchFormat
	h[9] = 0
	if b.mixed {
		h[9] |= byte(AttrMixed)
	}
	binary.LittleEndian.PutUint16(h[10:], uint16(b.count))
	binary.LittleEndian.PutUint64(h[12:], sequence)
	binary.LittleEndian.PutUint64(h[20:], uint64(b.baseTime))
	if raw := b.buf[b.base:]; zstd && b.Size() <= MaxBatch {
		b.spare = Compress(b.spare[:0], raw)
		if len(b.spare)+4 < len(raw) {
			h[9] |= byte(AttrZstd)
			rawLength := uint32(len(raw))
			b.buf = binary.LittleEndian.AppendUint32(b.buf[:b.base], rawLength)
			b.buf = append(b.buf, b.spare...)
		}
	}
	seal(b.buf[b.start:])
	out := b.buf
	b.buf = nil
	b.count = 0
	return out
}
