package wire

import "encoding/binary"

// AppendFiltered appends a batch with only those records of h that keep accepts. The records stay as they are, each
// with its offset delta. The new batch has AttrFiltered and its own CRC, is not compressed, and has at most
// MaxFilteredBatch bytes. raw is the result of h.Raw and must not overlap dst. If keep accepts all records,
// AppendFiltered appends h unchanged. If keep accepts none, it returns dst unchanged.
//
// keep always gets the same *Record, which is overwritten each time. That is the only allocation.
func AppendFiltered(dst []byte, h *Batch, raw []byte, keep func(*Record) bool) ([]byte, error) {
	return AppendStripping(dst, h, raw, keep, nil)
}

// AppendDeleting does what AppendFiltered does. In addition, it replaces each accepted record that has expired by its
// tombstone (Record.Deletion). stored and now are as for Record.Expired. If now is 0, no record has expired.
//
// A deletion is up to 3 bytes longer than a record with almost no value. If tens of thousands of those would make the
// batch larger than MaxFilteredBatch, the last ones are left out.
func AppendDeleting(dst []byte, h *Batch, raw []byte, keep func(*Record) bool, stored, now int64) ([]byte, error) {
	return AppendStripping(dst, h, raw, keep, func(r *Record) bool { return now != 0 && r.Expired(stored, now) })
}

// AppendStripping does what AppendFiltered does. In addition, it replaces each accepted record for which strip returns
// true by its tombstone (Record.Deletion), as far as these fit (see AppendDeleting). strip may be nil.
func AppendStripping(dst []byte, h *Batch, raw []byte, keep, strip func(*Record) bool) ([]byte, error) {
	at := len(dst)
	dst = append(dst, h.Bytes[:batchFixed]...)
	dst = append(dst, h.Subject...)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(h.Span))
	spare := MaxFilteredBatch - (len(dst) - at) - len(raw) // bytes by which the records may grow
	if !h.Filtered() {
		spare -= 3 * int(h.Count) // for the offset deltas
	}
	kept := 0      // records in the new batch
	unchanged := 0 // those of them that were not replaced by a tombstone
	it := h.Iterate(raw)
	var rec Record
	for {
		before := it.rest
		if !it.Next(&rec) {
			break
		}
		if !keep(&rec) {
			continue
		}
		record := before[:len(before)-len(it.rest)]
		if strip != nil && strip(&rec) {
			with := rec.appendDeletion(dst, h)
			longer := len(with) - len(dst) - len(record)
			if !h.Filtered() {
				longer -= 3 // spare has already paid for the offset delta
			}
			if longer <= spare {
				dst = with
				spare -= longer
				kept++
			}
			continue
		}
		kept++
		unchanged++
		if !h.Filtered() {
			dst = binary.AppendUvarint(dst, uint64(rec.OffsetDelta))
		}
		dst = append(dst, record...)
	}
	switch {
	case it.err != nil || kept == 0:
		return dst[:at], it.err
	case unchanged == int(h.Count):
		return append(dst[:at], h.Bytes...), nil
	}
	b := dst[at:]
	b[9] = byte(h.Attributes&^attrCompression | AttrFiltered)
	binary.LittleEndian.PutUint16(b[10:], uint16(kept))
	seal(b)
	return dst, nil
}

// AppendKeys does what AppendFiltered does, but can also drop values: keep says whether to keep a record, and whether
// to keep its value.
func AppendKeys(dst []byte, h *Batch, raw []byte, keep func(*Record) (keep, value bool)) ([]byte, error) {
	at := len(dst)
	dst = append(dst, h.Bytes[:batchFixed]...)
	dst = append(dst, h.Subject...)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(h.Span))
	kept := 0
	it := h.Iterate(raw)
	var rec Record
	for {
		before := it.rest
		if !it.Next(&rec) {
			break
		}
		wanted, value := keep(&rec)
		if !wanted {
			continue
		}
		kept++
		record := before[:len(before)-len(it.rest)]
		if h.Filtered() {
			_, n := binary.Uvarint(record) // OffsetDelta
			record = record[n:]
		}
		_, n := binary.Uvarint(record) // Length
		record = record[n:]
		if !value {
			record = record[:len(record)-len(rec.Value)]
		}
		dst = binary.AppendUvarint(dst, uint64(rec.OffsetDelta))
		dst = append(binary.AppendUvarint(dst, uint64(len(record))), record...)
	}
	if it.err != nil || kept == 0 {
		return dst[:at], it.err
	}
	b := dst[at:]
	b[9] = byte(h.Attributes&^attrCompression | AttrFiltered)
	binary.LittleEndian.PutUint16(b[10:], uint16(kept))
	seal(b)
	return dst, nil
}
