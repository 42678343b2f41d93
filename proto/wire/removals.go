package wire

import (
	"encoding/binary"
	"time"
)

// Removals is the body of REMOVALS. It tells a subscription with Subscribe.Bucket that keys may have left a partition
// without a tombstone, for example by retention. The node sends it before the first record of the partition, and after
// each change. It uses credit.
//
//	Stream uvarint | Partition uvarint | Revision u64 | LogStart uvarint | Scattered bool | MaxAge uvarint
type Removals struct {
	Stream    uint64
	Partition uint32
	Revision  uint64        // differs from the one before if any key may have lost its value; not ordered
	LogStart  uint64        // the values below it are gone
	Scattered bool          // a key may be in any partition
	MaxAge    time.Duration // whole ms; values expire at this age; 0: only their TTL counts
}

// AppendTo appends a REMOVALS frame; corr is the subscription.
func (r *Removals) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpRemovals, 0, corr)
	dst = binary.AppendUvarint(dst, r.Stream)
	dst = binary.AppendUvarint(dst, uint64(r.Partition))
	dst = binary.LittleEndian.AppendUint64(dst, r.Revision)
	dst = binary.AppendUvarint(dst, r.LogStart)
	dst = appendBool(dst, r.Scattered)
	dst = binary.AppendUvarint(dst, uint64(r.MaxAge.Milliseconds()))
	return end(dst, at)
}

// Decode decodes the body of a REMOVALS.
func (r *Removals) Decode(body []byte) error {
	d := decoder{what: "REMOVALS", b: body}
	r.Stream = d.uvarint("stream")
	r.Partition = d.uvarint32("partition")
	r.Revision = d.u64("revision")
	r.LogStart = d.uvarint("log start")
	r.Scattered = d.bool("scattered")
	r.MaxAge = d.longMs("max age")
	return d.done()
}
