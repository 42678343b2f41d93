package records

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The field input of a record is a client.Input, which callers treat as opaque bytes:
//
//	Version u8 | Stream | Partition | Generation | Offset | Stored | Consumer | CRC u32
//
// Version is 1, the numbers are uvarints, and the name of the consumer extends to the little-endian CRC-32C. The CRC
// covers the id of the cluster and all preceding bytes, because the same numbers mean other records in another cluster.
//
// An input is no credential. The partition of a result checks that its publisher may use the consumer.
const (
	inputVersion  = 1
	inputCRCBytes = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// inputCodec encodes and decodes the inputs of one cluster. Its value is the CRC of the cluster's id.
type inputCodec uint32

func inputCodecOf(cluster [16]byte) inputCodec {
	return inputCodec(crc32.Checksum(cluster[:], castagnoli))
}

func (c inputCodec) encode(in client.Input) []byte {
	const usualBytes = 36 // without the name
	s := in.Source
	b := append(make([]byte, 0, usualBytes+len(s.Consumer)), inputVersion)
	for _, n := range [...]uint64{s.Stream, uint64(s.Partition), s.Generation, in.Offset, uint64(in.Stored)} {
		b = binary.AppendUvarint(b, n)
	}
	b = append(b, s.Consumer...)
	return binary.LittleEndian.AppendUint32(b, c.sum(b))
}

func (c inputCodec) sum(b []byte) uint32 { return crc32.Update(uint32(c), castagnoli, b) }

// decode returns false unless b is an input of this cluster.
func (c inputCodec) decode(b []byte) (in client.Input, ok bool) {
	end := len(b) - inputCRCBytes
	if end < 1 || b[0] != inputVersion || binary.LittleEndian.Uint32(b[end:]) != c.sum(b[:end]) {
		return in, false
	}
	rest := b[1:end]
	var partition, stored uint64
	for _, field := range [...]*uint64{&in.Source.Stream, &partition, &in.Source.Generation, &in.Offset, &stored} {
		value, size := binary.Uvarint(rest)
		if size <= 0 {
			return in, false
		}
		*field = value
		rest = rest[size:]
	}
	in.Source.Partition = uint32(partition)
	in.Source.Consumer = string(rest)
	in.Stored = int64(stored)
	return in, partition <= math.MaxUint32 && in.Offset <= wire.MaxSequence && wire.ValidConsumerName(in.Source.Consumer) == nil
}

// resultOf returns out as the result that the fields input and result of m name.
func (c inputCodec) resultOf(m *logv1.Message, out client.Message) (client.Message, error) {
	if len(m.Input) == 0 {
		return out, calls.BadField("message.input",
			"a result needs the input of its record, which only a consumer group or a queue delivers")
	}
	in, ok := c.decode(m.Input)
	if !ok {
		return out, calls.BadField("message.input",
			"it is corrupt, or from another cluster: copy it unchanged from a record of this cluster, or use an id instead")
	}
	// If the numbers began at 0, a caller that forgets them would lose all but the first result as duplicates.
	if m.Result == 0 || m.Result > math.MaxInt32 {
		return out, calls.BadField("message.result", "number the results of a record from 1")
	}
	return in.Result(int(m.Result-1), out), nil
}
