package kafka

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
)

// fetchedBatch builds the records of one partition in a Fetch response; batch.go has the layout. It does not compress
// them, because several clients lack zstd. Offsets may have no record, as after Kafka's compaction. The zero value is
// empty.
//
// Kafka has one log append time for a whole batch. So with appendTime, a record with another time begins another batch.
type fetchedBatch struct {
	buf        []byte // from the pool
	count      int    // records in all batches
	version    int16  // of the Fetch. Before fetchBatches, buf is a message set
	appendTime bool   // the time of each record is its log append time

	// The last batch.
	lastBatchAt, recordsBefore int    // bytes and records before it
	base, last                 uint64 // offsets of its first and last record
	baseTime, maxTime          int64
}

// attrLogAppendTime says that all records of a batch have its MaxTime, which is the log append time.
const attrLogAppendTime = 0x08

// add appends a record, unless the batches would then have more than room bytes.
func (f *fetchedBatch) add(offset uint64, r *kafkarecord.Record, room int) bool {
	if f.version < fetchBatches {
		return f.addMessage(offset, r, room)
	}
	timeDelta := r.Time - f.baseTime
	offsetDelta := int64(offset - f.base)
	header := 0
	otherAppendTime := f.appendTime && timeDelta != 0
	if f.count == 0 || otherAppendTime { // the record begins a batch
		timeDelta = 0
		offsetDelta = 0
		header = batchHeader
	}
	const attributesLen = 1
	size := attributesLen + varintLen(timeDelta) + varintLen(offsetDelta) + bytesLen(r.Key) + bytesLen(r.Value) +
		varintLen(int64(len(r.Headers)))
	for _, h := range r.Headers {
		size += bytesLen(h.Name) + bytesLen(h.Value)
	}
	if offsetDelta > math.MaxInt32 || len(f.buf)+header+varintLen(int64(size))+size > room {
		return false
	}
	if header > 0 && f.count > 0 {
		f.seal(offset)
	}
	f.grow(batchHeader + binary.MaxVarintLen32 + size)
	b := f.buf
	if header > 0 {
		f.lastBatchAt = len(b)
		f.recordsBefore = f.count
		f.base = offset
		f.baseTime = r.Time
		f.maxTime = r.Time
		b = append(b, make([]byte, batchHeader)...)
	}
	b = binary.AppendVarint(b, int64(size))
	b = append(b, 0) // attributes
	b = binary.AppendVarint(b, timeDelta)
	b = binary.AppendVarint(b, offsetDelta)
	b = appendBytes(b, r.Key)
	b = appendBytes(b, r.Value)
	b = binary.AppendVarint(b, int64(len(r.Headers)))
	for _, h := range r.Headers {
		b = appendBytes(appendBytes(b, h.Name), h.Value)
	}
	f.buf = b
	f.count++
	f.last = offset
	f.maxTime = max(f.maxTime, r.Time)
	return true
}

// grow makes room for n more bytes.
func (f *fetchedBatch) grow(n int) {
	if old := f.buf; len(old)+n > cap(old) {
		f.buf = append(getBytes(len(old) + n + min(len(old)+n, maxFetchBytes/2))[:0], old...)
		putBytes(old)
	}
}

// finish returns the batches for the offsets [start, end). If these have no records, it returns an empty batch, with
// which the client skips them. The empty batch covers only the last offset, because a batch spans at most 2^31 offsets,
// and an older sarama continues after the batch's first offset.
func (f *fetchedBatch) finish(start, end uint64) []byte {
	switch messages := f.version < fetchBatches; {
	case start == end, messages && f.count == 0:
		return []byte{} // not null, which some clients cannot read
	case messages:
		return f.buf
	case f.count == 0:
		f.buf = append(f.buf, make([]byte, batchHeader)...)
		f.base = end - 1
		f.baseTime = noTime
		f.maxTime = noTime
	}
	f.seal(end)
	return f.buf
}

// seal fills in the header of the last batch, which covers the offsets below end. If it cannot reach that far, it
// ends with its last record: the client then passes the gap in one piece, and commits no offset inside it.
func (f *fetchedBatch) seal(end uint64) {
	if end-1-f.base > math.MaxInt32 {
		end = f.last + 1
	}
	b := f.buf[f.lastBatchAt:]
	be := binary.BigEndian
	if f.appendTime && f.count > 0 {
		be.PutUint16(b[atAttributes:], attrLogAppendTime)
	}
	be.PutUint64(b, f.base)
	be.PutUint32(b[atLength:], uint32(len(b)-atLeaderEpoch))
	be.PutUint32(b[atLeaderEpoch:], math.MaxUint32)
	b[atMagic] = magic
	be.PutUint32(b[atLastDelta:], uint32(end-1-f.base))
	be.PutUint64(b[atBaseTime:], uint64(f.baseTime))
	be.PutUint64(b[atMaxTime:], uint64(f.maxTime))
	for i := atProducer; i < atCount; i++ { // producer, epoch and sequence are -1
		b[i] = 0xff
	}
	be.PutUint32(b[atCount:], uint32(f.count-f.recordsBefore))
	be.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
}

// varintLen returns the size of v as a zigzag varint.
func varintLen(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

// bytesLen returns how many bytes appendBytes appends for b.
func bytesLen(b []byte) int { return varintLen(int64(len(b))) + len(b) }

// appendBytes appends b after its varint length, which is -1 for nil.
func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}
