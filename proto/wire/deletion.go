package wire

import (
	"bytes"
	"encoding/binary"
)

// DeletedHeader is the header of a record that deletes its key. Such a record has no value.
const DeletedHeader = "Tidewire-Deleted"

// deletedHeaders are the encoded headers of a deletion: DeletedHeader with an empty value.
var deletedHeaders = appendString(appendString(nil, DeletedHeader), "")

// deletedEmptyKey are the encoded headers of a deletion of the empty key, which Kafka clients can use.
var deletedEmptyKey = appendString(appendString(bytes.Clone(deletedHeaders), KafkaHeader), KafkaEmptyKey)

// Deletion returns the tombstone that readers get instead of r, after r has expired in a compacted stream. It has the
// offset, time, subject and key of r, no value, and the header DeletedHeader. Without it, a reader would take an older
// value of the key for the newest.
func (r *Record) Deletion() Record {
	d := Record{
		OffsetDelta: r.OffsetDelta,
		Time:        r.Time,
		Subject:     r.Subject,
		Key:         r.Key,
		headers:     deletedHeaders,
		headerCount: 1,
	}
	if r.hasEmptyKey() {
		d.headers = deletedEmptyKey
		d.headerCount = 2
	}
	return d
}

// appendDeletion appends r.Deletion, encoded as a record of a filtered batch that is derived from h.
func (r *Record) appendDeletion(dst []byte, h *Batch) []byte {
	var room [128]byte
	b := binary.AppendVarint(room[:0], r.Time-h.BaseTime)
	if h.Mixed() {
		b = append(binary.AppendUvarint(b, uint64(len(r.Subject))), r.Subject...)
	}
	b = append(binary.AppendUvarint(b, uint64(len(r.Key))), r.Key...)
	d := r.Deletion()
	b = append(append(b, byte(d.headerCount)), d.headers...)
	dst = binary.AppendUvarint(dst, uint64(r.OffsetDelta))
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}
