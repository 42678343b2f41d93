package wire

import "encoding/binary"

// AppendRenamed appends the batch h with other subjects. Everything else stays as it is: sequence, times, keys,
// headers, values, and the offsets of the records.
//
// Errors: *TooLargeError if longer subjects make the batch too large; *MalformedError; *NameError for a new subject
// that is not valid.
func AppendRenamed(dst []byte, h *Batch, rename func(subject []byte) string) ([]byte, error) {
	at := len(dst)
	dst = append(dst, h.Bytes[:batchFixed]...)
	if !h.Mixed() {
		subject := rename(h.Subject)
		if err := ValidSubject(subject); err != nil {
			return dst[:at], err
		}
		const subjectLengthAt = 28 // position in the batch's header
		dst[at+subjectLengthAt] = byte(len(subject))
		dst = append(dst, subject...)
		dst = append(dst, h.Bytes[batchFixed+len(h.Subject):]...)
	} else {
		if h.Filtered() {
			dst = binary.LittleEndian.AppendUint16(dst, uint16(h.Span))
		}
		raw, err := h.renamed(rename)
		if err != nil {
			return dst[:at], err
		}
		if h.Compressed() {
			dst = Compress(binary.LittleEndian.AppendUint32(dst, uint32(len(raw))), raw)
		} else {
			dst = append(dst, raw...)
		}
	}
	limit := MaxBatch
	if h.Large() {
		limit = MaxLargeBatch
	} else if h.Filtered() {
		limit = MaxFilteredBatch
	}
	if size := len(dst) - at; size > limit {
		return dst[:at], &TooLargeError{What: "batch", Size: uint64(size), Limit: uint64(limit)}
	}
	seal(dst[at:])
	return dst, nil
}

// renamed returns the uncompressed records of a mixed batch with other subjects.
func (h *Batch) renamed(rename func(subject []byte) string) (out []byte, err error) {
	raw, err := h.Raw(nil)
	if err != nil {
		return nil, err
	}
	it := h.Iterate(raw)
	var rec Record
	for {
		before := it.rest
		if !it.Next(&rec) {
			break
		}
		subject := rename(rec.Subject)
		if err := ValidSubject(subject); err != nil {
			return nil, err
		}
		// Copy the encoded record field by field, with a new length and subject. batch.go has the layout.
		record := before[:len(before)-len(it.rest)]
		if h.Filtered() {
			_, n := binary.Uvarint(record) // OffsetDelta
			out = append(out, record[:n]...)
			record = record[n:]
		}
		_, n := binary.Uvarint(record) // Length
		record = record[n:]
		_, n = binary.Varint(record) // TimeDelta
		_, rest := cut(record[n:])
		out = binary.AppendUvarint(out, uint64(n+uvarintLen(uint64(len(subject)))+len(subject)+len(rest)))
		out = append(out, record[:n]...)
		out = append(binary.AppendUvarint(out, uint64(len(subject))), subject...)
		out = append(out, rest...)
	}
	if len(out) > MaxBatch && h.Compressed() {
		return nil, &TooLargeError{What: "records of a batch", Size: uint64(len(out)), Limit: MaxBatch}
	}
	return out, it.Err()
}
