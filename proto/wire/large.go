package wire

import (
	"encoding/binary"
	"fmt"
)

// A record that does not fit into MaxBatch travels in a large batch, which needs FeatureLarge. A large batch has one
// record and is not compressed. Its value has at most MaxRecord bytes, and everything else at most MaxBatch. So the key
// and the headers of any record fit into an ordinary batch, as a tombstone needs.
const (
	// MaxRecord is the highest RecordLimit, in bytes.
	MaxRecord = 16 << 20
	// MaxLargeBatch is the size of the largest large batch. A frame with a large batch may exceed the frame limit by so
	// much.
	MaxLargeBatch = MaxRecord + MaxBatch
)

// Large reports whether only a side with FeatureLarge can read the batch.
func (h *Batch) Large() bool {
	if h.Filtered() {
		return len(h.Bytes) > MaxFilteredBatch
	}
	return len(h.Bytes) > MaxBatch
}

// checkLarge returns an error unless a large batch of this size may have a value of this size.
func checkLarge(batch, value int) error {
	switch {
	case value > MaxRecord:
		return &TooLargeError{What: "value", Size: uint64(value), Limit: MaxRecord}
	case batch-value > MaxBatch:
		return &TooLargeError{What: "record without its value", Size: uint64(batch - value), Limit: MaxBatch}
	}
	return nil
}

// FirstLarge returns the offset of the first large batch in the runs of a RECORDS or DELIVER frame.
func FirstLarge(runs []byte) (offset uint64, found bool) {
	for len(runs) > MaxBatch {
		run, rest, err := NextRun(runs)
		if err != nil {
			break
		}
		offset, found = run.FirstLarge()
		if found {
			return offset, true
		}
		runs = rest
	}
	return 0, false
}

// FirstLarge returns the offset of the first large batch of the run.
func (r Run) FirstLarge() (offset uint64, found bool) {
	offset = r.Base
	rest := r.Batches
	for len(rest) > MaxBatch {
		b, err := ParseBatch(rest)
		if err != nil {
			break
		}
		if b.Large() {
			return offset, true
		}
		offset += uint64(b.Span)
		rest = rest[len(b.Bytes):]
	}
	return 0, false
}

// TooOld returns the error for a reader without FeatureLarge that has come to a large batch.
func TooOld(about About, offset uint64) *Error {
	about.Detail = DetailLargeRecord
	return &Error{
		Code:  CodeTooLarge,
		Value: MaxBatch,
		About: about,
		Message: fmt.Sprintf(
			"stream %s, partition %d: the record at offset %d is larger than 1 MiB, and this client is too old to read it: update the client",
			about.Stream, about.Partition, offset),
	}
}

// Size has the sizes that decide whether a stream takes a record, in bytes.
type Size struct {
	Record int // the key, the value, and the names and values of the headers
	Batch  int // a batch with only this record
}

// SizeOf returns the sizes of a record.
func SizeOf(subject string, key, value []byte, headers []Header) Size {
	s := Size{Record: len(key) + len(value), Batch: aloneBytes(subject, fieldBytes(key, value, headers))}
	for _, h := range headers {
		s.Record += len(h.Name) + len(h.Value)
	}
	return s
}

// Size returns the bytes of the record's key, value and headers, as in Size.Record.
func (r *Record) Size() int {
	size := len(r.Key) + len(r.Value)
	for h := range r.Headers {
		size += len(h.Name) + len(h.Value)
	}
	return size
}

// RecordLimit is the setting max_record_bytes of a stream: the largest Size.Record that clients may publish. 0 means
// the default, MaxBatch. Up to the default, a record must also fit into an ordinary batch, so every client can read it.
type RecordLimit uint32

// Bytes returns the limit in bytes, with the default applied.
func (l RecordLimit) Bytes() int {
	if l == 0 {
		return MaxBatch
	}
	return int(l)
}

// Check returns TOO_LARGE, as an *Error that names the setting, unless the stream takes a record of this size. A caller
// that knows only a lower bound of a size passes that.
func (l RecordLimit) Check(stream string, s Size) error {
	size := s.Record
	counted := ""
	if size <= l.Bytes() && l.Bytes() <= MaxBatch && s.Batch > MaxBatch {
		size = s.Batch
		counted = " with its subject and framing"
	}
	if size <= l.Bytes() {
		return nil
	}
	advice := fmt.Sprintf("raise it with `tidewire stream edit %s --max-record-bytes`", stream)
	if size > MaxRecord {
		advice = fmt.Sprintf("it can be at most %d, so store the data elsewhere and publish a reference", MaxRecord)
	}
	return &Error{
		Code:   CodeTooLarge,
		Value:  uint64(l.Bytes()),
		Stream: stream,
		Detail: DetailRecordLimit,
		Message: fmt.Sprintf("the record has %d bytes%s, and max_record_bytes of stream %q is %d: %s",
			size, counted, stream, l.Bytes(), advice),
	}
}

// Announce is the body of ANNOUNCE, in which a producer asks for memory for its next batch, a large one. The node
// answers with CONTINUE, after which the producer sends the PUBLISH, or refuses the batch with an ERROR.
//
//	Sequence uvarint | RecordBytes uvarint | BodyBytes uvarint
type Announce struct {
	Sequence    uint64
	RecordBytes uint32 // Size.Record
	BodyBytes   uint32 // of the PUBLISH
}

// announceSlack is an upper bound of what a PUBLISH has in addition to Size.Record: framing, the subject and conditions.
const announceSlack = MaxBatch + 4<<10

// AppendTo appends an ANNOUNCE frame; corr is the producer.
func (a Announce) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpAnnounce, 0, corr)
	dst = binary.AppendUvarint(dst, a.Sequence)
	dst = binary.AppendUvarint(dst, uint64(a.RecordBytes))
	return end(binary.AppendUvarint(dst, uint64(a.BodyBytes)), at)
}

// Decode decodes the body of an ANNOUNCE.
func (a *Announce) Decode(body []byte) error {
	d := decoder{what: "ANNOUNCE", b: body}
	a.Sequence = d.uvarint("sequence")
	a.RecordBytes = d.uvarint32("record bytes")
	a.BodyBytes = d.uvarint32("body bytes")
	switch {
	case d.err != nil:
	case a.BodyBytes <= MaxBatch:
		d.fail("a body of %d bytes has no large batch", a.BodyBytes)
	case a.BodyBytes < a.RecordBytes || a.BodyBytes-a.RecordBytes > announceSlack:
		d.fail("a body of %d bytes for a record of %d", a.BodyBytes, a.RecordBytes)
	}
	return d.done()
}
