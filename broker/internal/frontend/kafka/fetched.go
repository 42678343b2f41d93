package kafka

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/panjf2000/gnet/v2/pkg/pool/byteslice"

	"github.com/tidewire/tidewire/internal/kafkarecord"
)

// fetched is the batch that a partition gets in a response to Fetch; see batch.go. It is not compressed, because several clients lack zstd.
// Offsets may have no record, as after Kafka's compaction. The zero value is empty.
type fetched struct {
	b                 []byte // from the pool
	base              uint64 // offset
	baseTime, maxTime int64
	count             int
}

// add appends a record, unless the batch would then have more than room bytes.
func (f *fetched) add(offset uint64, r *kafkarecord.Record, room int) bool {
	if f.count == 0 {
		f.base, f.baseTime, f.maxTime = offset, r.Time, r.Time
	}
	timeDelta, offsetDelta := r.Time-f.baseTime, int64(offset-f.base)
	size := 1 + varintLen(timeDelta) + varintLen(offsetDelta) + bytesLen(r.Key) + bytesLen(r.Value) + varintLen(int64(len(r.Headers)))
	for _, h := range r.Headers {
		size += bytesLen(h.Name) + bytesLen(h.Value)
	}
	if offsetDelta > math.MaxInt32 || max(len(f.b), batchHeader)+varintLen(int64(size))+size > room {
		return false
	}
	b := f.b
	if need := len(b) + batchHeader + binary.MaxVarintLen32 + size; need > cap(b) {
		b = append(byteslice.Get(2 * need)[:0], b...)
		byteslice.Put(f.b)
	}
	if f.count == 0 {
		b = append(b, make([]byte, batchHeader)...)
	}
	b = append(binary.AppendVarint(b, int64(size)), 0)
	b = binary.AppendVarint(binary.AppendVarint(b, timeDelta), offsetDelta)
	b = binary.AppendVarint(appendBytes(appendBytes(b, r.Key), r.Value), int64(len(r.Headers)))
	for _, h := range r.Headers {
		b = appendBytes(appendBytes(b, h.Name), h.Value)
	}
	f.b, f.count, f.maxTime = b, f.count+1, max(f.maxTime, r.Time)
	return true
}

// finish returns the batch for the offsets [start, end). If they have no records, it is an empty one with which the client passes over them.
func (f *fetched) finish(start, end uint64) []byte {
	if start == end {
		return []byte{} // not null, which some clients cannot read
	}
	if f.count == 0 {
		f.b, f.base, f.baseTime, f.maxTime = append(f.b, make([]byte, batchHeader)...), start, noTime, noTime
	}
	b, be := f.b, binary.BigEndian
	be.PutUint64(b, f.base)
	be.PutUint32(b[atLength:], uint32(len(b)-atLeaderEpoch))
	be.PutUint32(b[atLeaderEpoch:], math.MaxUint32)
	b[atMagic] = magic
	be.PutUint32(b[atLastDelta:], uint32(min(end-1-f.base, math.MaxInt32)))
	be.PutUint64(b[atBaseTime:], uint64(f.baseTime))
	be.PutUint64(b[atMaxTime:], uint64(f.maxTime))
	for i := atProducer; i < atCount; i++ { // producer, epoch and sequence are -1
		b[i] = 0xff
	}
	be.PutUint32(b[atCount:], uint32(f.count))
	be.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
	return b
}

func varintLen(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

func bytesLen(b []byte) int { return varintLen(int64(len(b))) + len(b) }

func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}
