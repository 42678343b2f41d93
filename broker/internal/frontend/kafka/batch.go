package kafka

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file converts the record batches that Kafka producers send to native batches.
//
// A Kafka batch begins with these fields, at these byte positions. Integers are big-endian.
//
//	 0  BaseOffset       i64
//	 8  Length           i32  bytes that follow this field
//	12  LeaderEpoch      i32
//	16  Magic            i8   2
//	17  CRC              u32  CRC-32C of every byte that follows this field
//	21  Attributes       i16  the compression in the low three bits; 0x10 transactional, 0x20 control
//	23  LastOffsetDelta  i32
//	27  BaseTime         i64
//	35  MaxTime          i64
//	43  Producer         i64  -1: not idempotent
//	51  ProducerEpoch    i16
//	53  BaseSequence     i32
//	57  Count            i32
//
// Count records follow, compressed or not. Their numbers are zigzag varints. Each byte string follows its length, which
// is such a varint, and is -1 for null.
//
//	Length | Attributes i8 | TimeDelta | OffsetDelta | Key bytes | Value bytes |
//	number of headers | for each: Name bytes, Value bytes
const (
	atLength      = 8
	atLeaderEpoch = 12
	atMagic       = 16
	atCRC         = 17
	atAttributes  = 21
	atLastDelta   = 23
	atBaseTime    = 27
	atMaxTime     = 35
	atProducer    = 43
	atEpoch       = 51
	atSequence    = 53
	atCount       = 57
	batchHeader   = 61 // the size of the header

	magic              = 2
	attrCompression    = 0x07
	attrInTransactions = 0x30

	// maxPacked is the size of the largest batch that may fit into a native one.
	maxPacked = batchHeader + wire.MaxBatch
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errFormat = refused(kerr.UnsupportedVersion,
		"Produce 0 to 2 have the formats from before Kafka 0.11, and later versions have "+
			"format 2. This client mixes them up. Upgrade it.")
	errChecksum = refused(kerr.CorruptMessage, "The checksum of this batch is wrong.")
	errRecords  = refused(kerr.InvalidRecord, "The records of this batch do not match its header.")
)

// produced is a batch that a producer has sent.
type produced struct {
	producer uint64 // 0: not idempotent
	epoch    uint16
	sequence uint64
	count    int
	baseTime int64
	codec    codec
	records  []byte
	room     int  // how many bytes the records may have after decompression, if that is more than wire.MaxBatch
	messages bool // records is a message set. convert sets count and codec
}

// parseBatch checks the header and the checksum of b, which must be one batch. The result refers to b.
func parseBatch(b []byte, version int16) (p produced, err error) {
	be := binary.BigEndian
	switch {
	case len(b) > atMagic && (b[atMagic] < magic) != (version < produceBatches):
		return p, errFormat
	case version < produceBatches:
		return produced{records: b, messages: true}, nil
	case len(b) < batchHeader || b[atMagic] != magic || int(be.Uint32(b[atLength:])) != len(b)-atLeaderEpoch:
		return p, refused(kerr.InvalidRecord,
			"A Produce request must have exactly one batch for each partition, in format 2.")
	case crc32.Checksum(b[atAttributes:], castagnoli) != be.Uint32(b[atCRC:]):
		return p, errChecksum
	case be.Uint16(b[atAttributes:])&attrInTransactions != 0:
		return p, refused(kerr.TransactionalIDAuthorizationFailed, noTransactions)
	}
	p = produced{
		count:    int(int32(be.Uint32(b[atCount:]))),
		baseTime: int64(be.Uint64(b[atBaseTime:])),
		codec:    codec(be.Uint16(b[atAttributes:]) & attrCompression),
		records:  b[batchHeader:],
	}
	if p.count < 1 || int(be.Uint32(b[atLastDelta:])) != p.count-1 {
		return p, errRecords
	}
	id := int64(be.Uint64(b[atProducer:]))
	epoch := int16(be.Uint16(b[atEpoch:]))
	sequence := int32(be.Uint32(b[atSequence:]))
	switch {
	case id < 0 || sequence < 0: // some clients leave the id 0 if they are not idempotent
	case id == 0 || epoch < 0:
		return p, refused(kerr.UnknownProducerID,
			"This cluster has not given out the producer id %d with epoch %d.", id, epoch)
	default:
		p.producer = uint64(id)
		p.epoch = uint16(epoch)
		p.sequence = uint64(sequence)
	}
	return p, nil
}

// converter holds the reusable buffers for converting a Kafka batch to native batches, and for handing those to the
// engine.
type converter struct {
	unpacker
	records   kafkarecord.Converter
	headers   []wire.Header
	builder   wire.Builder
	native    []byte
	workspace engine.Workspace
}

// maxParts is how many native batches one batch may become. A partition must recognize all parts of the batches that
// a producer has in flight.
const maxParts = wire.MaxInFlightBatches / maxPendingProduces

// release drops the output buffer if it has grown large, because no memory budget counts it between uses.
func (v *converter) release() {
	if cap(v.native) > 4*wire.MaxBatch {
		v.native = nil
		v.builder = wire.Builder{}
	}
}

// convert returns p as native batches of a stream, which are valid until the next call. A record without a time gets
// now. Headers for which leftOver returns true are dropped.
//
// One Kafka batch becomes several native batches if it has over 1 MiB after decompression, or if it has a large record
// among others. A full batch of tombstones is split too, because nulls take more room in a native batch.
func (v *converter) convert(
	p *produced, st *catalog.Stream, now int64, leftOver func(wire.Header) bool,
) (parts [][]byte, err error) {
	v.native = v.native[:0]
	begin := func() {
		v.builder.Reset(v.native, wire.MaxBatch)
		v.builder.AllowLarge() // the engine checks the limit of the stream
	}
	finish := func(next int) {
		from := len(v.native)
		v.native = v.builder.Finish(p.sequence+uint64(next-v.builder.Count()), p.codec != uncompressed)
		parts = append(parts, v.native[from:])
		if len(v.native) > 3*wire.MaxBatch {
			v.native = nil // growing would copy the earlier parts, which keep the old buffer
		}
		begin()
	}
	begin()
	add := func(i int, r kafkarecord.Record) error {
		r.Time += p.baseTime
		if r.Time == noTime {
			r.Time = now
		}
		if bad, is := errors.AsType[*wire.Error](wire.CheckTime(r.Time)); is {
			return refused(kerr.InvalidTimestamp, "Record %d of this batch: %s.", i, bad.Message)
		}
		r.Headers = slices.DeleteFunc(r.Headers, leftOver)
		err := v.records.Append(&v.builder, st.Name, &r)
		if errors.Is(err, wire.ErrFull) && len(parts) < maxParts-1 {
			finish(i)
			err = v.records.Append(&v.builder, st.Name, &r)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, wire.ErrFull):
			return refused(kerr.MessageTooLarge,
				"The node would store this batch in over %d parts of 1 MiB or 65,535 records. Send fewer at once.",
				maxParts)
		case errors.As(err, new(*wire.TooLargeError)):
			return refused(kerr.MessageTooLarge, "Record %d of this batch is above any max.message.bytes: %v", i, err)
		default:
			return refused(kerr.InvalidRecord, "Record %d of this batch: %v", i, err)
		}
	}
	if p.messages {
		err = v.eachMessage(p, add)
	} else {
		err = v.eachRecord(p, add)
	}
	if err != nil {
		return nil, err
	}
	finish(p.count)
	return parts, nil
}

// eachRecord visits the records of a batch, until the first error. Their times are deltas.
func (v *converter) eachRecord(p *produced, visit func(int, kafkarecord.Record) error) error {
	raw, err := v.unpack(p.codec, p.records, p.room)
	if err != nil {
		return err
	}
	all := fieldReader{b: raw}
	for i := range p.count {
		f := fieldReader{b: all.bytes()}
		r, delta := v.parseRecord(&f)
		if f.bad || len(f.b) > 0 || delta != int64(i) {
			return errRecords
		}
		if err := visit(i, r); err != nil {
			return err
		}
	}
	if len(all.b) > 0 {
		return errRecords
	}
	return nil
}

// noTime stands for a time that is not known.
const noTime = -1

// maxHeaders is how many headers a record may have. Each takes far more memory than its two bytes.
const maxHeaders = 1 << 14

// parseRecord returns a record with its time as a delta, and the delta of its offset.
func (v *converter) parseRecord(f *fieldReader) (r kafkarecord.Record, offsetDelta int64) {
	f.take(1) // no attributes are defined
	r.Time = f.varint()
	offsetDelta = f.varint()
	r.Key = f.bytes()
	r.Value = f.bytes()
	count := f.varint()
	f.bad = f.bad || count < 0 || count > maxHeaders
	v.headers = v.headers[:0]
	for ; count > 0 && !f.bad; count-- {
		v.headers = append(v.headers, wire.Header{Name: f.bytes(), Value: f.bytes()})
	}
	r.Headers = v.headers
	return r, offsetDelta
}

// fieldReader reads the fields of records from b. After a malformed field it sets bad, and later results mean nothing.
type fieldReader struct {
	b   []byte
	bad bool
}

func (f *fieldReader) take(n int64) (b []byte) {
	if n < 0 || n > int64(len(f.b)) {
		f.bad = true
		return nil
	}
	b, f.b = f.b[:n:n], f.b[n:]
	return b
}

func (f *fieldReader) varint() int64 {
	v, n := binary.Varint(f.b)
	if n <= 0 {
		f.bad = true
		return 0
	}
	f.b = f.b[n:]
	return v
}

// bytes reads a byte string after its varint length. It returns nil for null.
func (f *fieldReader) bytes() []byte {
	if n := f.varint(); n != -1 {
		return f.take(n)
	}
	return nil
}
