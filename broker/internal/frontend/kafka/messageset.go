package kafka

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

// Before Kafka 0.11, a message set took the place of a batch. Programs with sarama still use it if they name such a
// version, as Telegraf does by default. It is a sequence of messages, which have no headers. Integers are big-endian.
//
//	 0  Offset      i64
//	 8  Length      i32  bytes that follow this field
//	12  CRC         u32  CRC-32 (IEEE) of every byte that follows this field
//	16  Magic       i8   0 or 1
//	17  Attributes  i8   as in a batch. The value of a compressed message is a set of uncompressed ones
//	18  Time        i64  only with Magic 1
//	    Key, Value       each after its length, an i32 that is -1 for null
const (
	atMessageCRC = 12
	minMessage   = 26 // bytes

	produceBatches = 3 // the first version of Produce with batches
	fetchBatches   = 4 // the first version of Fetch with batches
	fetchTimes     = 2 // the first version of Fetch with Magic 1
)

var errMessages = refused(kerr.InvalidRecord, "This message set is empty or malformed.")

// eachMessage visits the records of a message set until the first error, and decompresses nested sets. It sets p.count
// and p.codec.
func (v *converter) eachMessage(p *produced, visit func(int, kafkarecord.Record) error) error {
	p.count = 0
	plain := func(r kafkarecord.Record, c codec) error {
		if c != uncompressed {
			return errMessages
		}
		p.count++
		return visit(p.count-1, r)
	}
	unpacked := 0
	return parseMessages(p.records, func(r kafkarecord.Record, c codec) error {
		if c == uncompressed {
			return plain(r, c)
		}
		raw, err := v.unpack(c, r.Value, p.room)
		if err != nil {
			return err
		}
		p.codec = c
		unpacked += len(raw)
		if unpacked > max(p.room, wire.MaxBatch) {
			return errNoRoom
		}
		return parseMessages(raw, plain)
	})
}

// parseMessages checks and visits the messages of a set, until the first error. They refer to set.
func parseMessages(set []byte, visit func(kafkarecord.Record, codec) error) error {
	all := fieldReader{b: set}
	for {
		all.take(atLength) // the log chooses the offset
		m := fieldReader{b: all.fixedBytes()}
		sum := uint32(m.fixed(4))
		summed := m.b
		format := m.fixed(1)
		attributes := m.fixed(1)
		r := kafkarecord.Record{Time: noTime}
		if format == 1 {
			r.Time = int64(m.fixed(8))
		}
		r.Key = m.fixedBytes()
		r.Value = m.fixedBytes()
		switch {
		case all.bad || m.bad || len(m.b) > 0 || format >= magic:
			return errMessages
		case crc32.ChecksumIEEE(summed) != sum:
			return errChecksum
		}
		if err := visit(r, codec(attributes&attrCompression)); err != nil || len(all.b) == 0 {
			return err
		}
	}
}

// fixed reads a big-endian number of n bytes.
func (f *fieldReader) fixed(n int64) (v uint64) {
	for _, b := range f.take(n) {
		v = v<<8 | uint64(b)
	}
	return v
}

// fixedBytes reads a byte string after its length, which is an i32. It returns nil for null.
func (f *fieldReader) fixedBytes() []byte {
	if n := int32(f.fixed(4)); n != -1 {
		return f.take(int64(n))
	}
	return nil
}

// addMessage appends a record to a message set, unless the set would then have more than room bytes.
func (f *fetchedBatch) addMessage(offset uint64, r *kafkarecord.Record, room int) bool {
	be := binary.BigEndian
	size := minMessage + len(r.Key) + len(r.Value)
	timed := f.version >= fetchTimes
	if timed {
		size += 8
	}
	if len(f.buf)+size > room {
		return false
	}
	f.grow(size)
	b := be.AppendUint32(be.AppendUint64(f.buf, offset), uint32(size-atMessageCRC))
	b = be.AppendUint32(b, 0)
	switch {
	case !timed:
		b = append(b, 0, 0)
	case f.appendTime:
		b = be.AppendUint64(append(b, 1, attrLogAppendTime), uint64(r.Time))
	default:
		b = be.AppendUint64(append(b, 1, 0), uint64(r.Time))
	}
	b = appendFixedBytes(appendFixedBytes(b, r.Key), r.Value)
	m := b[len(f.buf):]
	be.PutUint32(m[atMessageCRC:], crc32.ChecksumIEEE(m[atMagic:]))
	f.buf = b
	f.count++
	return true
}

func appendFixedBytes(dst, b []byte) []byte {
	length := len(b)
	if b == nil {
		length = -1
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(length)), b...)
}
