package wire

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// The producer encodes a record batch once. The same bytes are sent, replicated, stored and delivered. The node keeps
// the data that it adds (offset, epoch and its own time) beside the batch.
//
//	0        4     8        9            10      12         20         28              29
//	+--------+-----+--------+------------+-------+----------+----------+---------------+---------+-- ... --+
//	| Length | CRC | Format | Attributes | Count | Sequence | BaseTime | SubjectLength | Subject | Records |
//	+--------+-----+--------+------------+-------+----------+----------+---------------+---------+-- ... --+
//
//	Length         u32  bytes that follow this field; the whole batch has at most MaxBatch bytes, or
//	                    MaxFilteredBatch with AttrFiltered, or MaxLargeBatch if it is large
//	CRC            u32  CRC-32C (Castagnoli) of every byte that follows this field
//	Format         u8   1
//	Attributes     u8   see Attributes; undefined bits are zero
//	Count          u16  records in the batch, at least 1
//	Sequence       u64  the producer's number of the first record; the others follow without gaps
//	BaseTime       i64  Unix milliseconds of the first record, by the producer's clock
//	SubjectLength  u8   0 if and only if AttrMixed is set
//	Subject             of every record in the batch
//
// In a batch with AttrFiltered, a Span u16 follows here: the number of offsets that the batch
// covers, at least Count. Compressed Records are RawLength u32 and one zstd frame that decompresses
// to RawLength bytes, at most MaxBatch. Otherwise Records are the following fields, Count times:
//
//	[OffsetDelta uvarint]  only with AttrFiltered: offset of the record minus that of the batch
//	Length uvarint         bytes of the record that follow
//	TimeDelta varint       milliseconds after BaseTime, modulo 2^64
//	[Subject string]       only with AttrMixed
//	Key bytes              empty if there is none
//	headers                uvarint count, then for each: name string (1..255 bytes), value bytes
//	Value                  the rest

const (
	batchFixed  = 29 // the fields up to SubjectLength
	batchFormat = 1
	batchCRC    = 8 // position of the first byte that the CRC covers

	// MinBatch is the size of the smallest batch, with one empty record and a subject of one byte.
	MinBatch = batchFixed + 1 + 4
)

var _ = [1]struct{}{}[batchFixed-(4+4+1+1+2+8+8+1)] // compile-time check: the fields above have 29 bytes

// Attributes describe a batch.
type Attributes uint8

// These are the attributes of version 1. The low three bits are the compression: 0 none, 1 zstd.
const (
	AttrZstd     Attributes = 1
	AttrMixed    Attributes = 1 << 3 // each record has its own subject
	AttrFiltered Attributes = 1 << 4 // the node removed records for a reader and computed the CRC; never in PUBLISH

	attrCompression Attributes = 7
)

// ErrChecksum means that the CRC-32C of a batch is wrong.
var ErrChecksum = errors.New("wire: the CRC-32C of the batch is wrong")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Batch is a decoded batch header. It refers to the bytes that it was decoded from.
type Batch struct {
	Attributes Attributes
	Count      uint32 // number of records
	Span       uint32 // number of offsets that the batch covers: Count, or more if it is filtered
	Sequence   uint64
	BaseTime   int64  // Unix ms
	Subject    []byte // empty if the batch is mixed
	Bytes      []byte // the whole batch
	records    []byte // the part after the header
	headers    bool   // see Headers
	badTime    int64  // a time that CheckTime refuses; 0 if Check has found none
}

// DecompressedBytes returns how many bytes Raw needs for a compressed batch, and 0 for any other.
func (b *Batch) DecompressedBytes() uint32 {
	if !b.Compressed() || len(b.records) < 4 {
		return 0
	}
	return min(binary.LittleEndian.Uint32(b.records), MaxBatch)
}

// ParseBatch decodes the header of the batch at the start of b. Other bytes may follow
// the batch. It checks only the header. Verify checks the CRC, and Check the records.
//
// Errors: ErrShort if b ends before the batch does; *TooLargeError; *UnsupportedError
// if the format or compression is of a later version; *MalformedError.
func ParseBatch(b []byte) (Batch, error) {
	if len(b) < 4 {
		return Batch{}, ErrShort
	}
	size := uint64(binary.LittleEndian.Uint32(b)) + 4
	if size > MaxLargeBatch {
		return Batch{}, &TooLargeError{What: "batch", Size: size, Limit: MaxLargeBatch}
	}
	if size < MinBatch {
		return Batch{}, malformed("batch", "size %d is below %d", size, MinBatch)
	}
	if uint64(len(b)) < size {
		return Batch{}, ErrShort
	}
	if b[8] != batchFormat {
		return Batch{}, &UnsupportedError{What: "batch format", Value: uint64(b[8])}
	}
	if c := b[9] & byte(attrCompression); c > byte(AttrZstd) {
		return Batch{}, &UnsupportedError{What: "batch compression", Value: uint64(c)}
	}
	b = b[:size:size]
	h := Batch{
		Attributes: Attributes(b[9]),
		Count:      uint32(binary.LittleEndian.Uint16(b[10:])),
		Sequence:   binary.LittleEndian.Uint64(b[12:]),
		BaseTime:   int64(binary.LittleEndian.Uint64(b[20:])),
		Bytes:      b,
	}
	rest := b[batchFixed:]
	if n := int(b[28]); n > len(rest) {
		return Batch{}, malformed("batch", "subject is cut short")
	} else if n > 0 {
		h.Subject = rest[:n:n]
		rest = rest[n:]
	}
	h.Span = h.Count
	switch {
	case h.Large() && (h.Count > 1 || h.Compressed()):
		return Batch{}, &TooLargeError{What: "batch", Size: size, Limit: MaxBatch}
	case h.Attributes&^(AttrZstd|AttrMixed|AttrFiltered) != 0:
		return Batch{}, malformed("batch", "undefined attributes %#x", uint8(h.Attributes))
	case h.Count == 0:
		return Batch{}, malformed("batch", "no records")
	case h.Mixed() != (len(h.Subject) == 0):
		return Batch{}, malformed("batch", "mixed %t with a subject of %d bytes", h.Mixed(), len(h.Subject))
	case h.Filtered():
		if h.Compressed() {
			return Batch{}, malformed("batch", "filtered and compressed")
		}
		if len(rest) < 2 {
			return Batch{}, malformed("batch", "span is cut short")
		}
		h.Span = uint32(binary.LittleEndian.Uint16(rest))
		rest = rest[2:]
		if h.Span < h.Count {
			return Batch{}, malformed("batch", "span %d below count %d", h.Span, h.Count)
		}
	case h.Compressed() && (len(rest) < 4 || binary.LittleEndian.Uint32(rest) > MaxBatch):
		return Batch{}, malformed("batch", "raw length is cut short or above %d", MaxBatch)
	}
	if h.Sequence+uint64(h.Span) < h.Sequence {
		return Batch{}, malformed("batch", "sequence %d + %d exceeds 64 bits", h.Sequence, h.Span)
	}
	h.records = rest
	return h, nil
}

// Mixed reports whether each record has its own subject.
func (h *Batch) Mixed() bool { return h.Attributes&AttrMixed != 0 }

// Filtered reports whether a node removed records from the batch for this reader.
func (h *Batch) Filtered() bool { return h.Attributes&AttrFiltered != 0 }

// Compressed reports whether the records are compressed.
func (h *Batch) Compressed() bool { return h.Attributes&attrCompression != 0 }

// Headers reports whether Check has found a record with headers.
func (h *Batch) Headers() bool { return h.headers }

// Verify checks the CRC-32C. If it is wrong, it returns ErrChecksum.
func (h *Batch) Verify() error {
	if crc32.Checksum(h.Bytes[batchCRC:], castagnoli) != binary.LittleEndian.Uint32(h.Bytes[4:]) {
		return ErrChecksum
	}
	return nil
}

// Raw returns the uncompressed records. They are part of the batch itself or, if the batch is compressed, of scratch.
// If scratch is too small, Raw allocates a new one. To use the memory again after a compressed batch, pass raw[:0] as
// the next scratch.
func (h *Batch) Raw(scratch []byte) (raw []byte, err error) {
	if !h.Compressed() {
		return h.records, nil
	}
	return decompress(scratch, h.records[4:], int(binary.LittleEndian.Uint32(h.records)))
}

// Check checks that raw, which Raw returned, is exactly Count well-formed records with valid subjects. It does not
// allocate.
//
// Errors: *MalformedError; *NameError for a subject; *TooLargeError for a large batch.
func (h *Batch) Check(raw []byte) error {
	if !h.Mixed() {
		if err := checkTokens("subject", h.Subject, false); err != nil {
			return err
		}
	}
	it := h.Iterate(raw)
	var rec Record
	for it.Next(&rec) {
		if h.Mixed() {
			if err := checkTokens("subject", rec.Subject, false); err != nil {
				return err
			}
		}
		if rec.Time != ClampTime(rec.Time) {
			h.badTime = rec.Time
		}
		if rec.headerCount > 0 {
			h.headers = true
			if err := rec.checkHeaders(); err != nil {
				return err
			}
		}
	}
	if it.Err() == nil && h.Large() {
		return checkLarge(len(h.Bytes), len(rec.Value))
	}
	return it.Err()
}

// seal fills in the length and the CRC of the batch b.
func seal(b []byte) {
	binary.LittleEndian.PutUint32(b, uint32(len(b)-4))
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[batchCRC:], castagnoli))
}
