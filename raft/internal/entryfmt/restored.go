package entryfmt

import (
	"iter"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A restored entry (kind 6) holds records that were copied from another log, with the offsets and the broker time that
// they had there. It has the header of a data entry, with these differences: ProposerTerm and Follows are 0, Number is
// the offset of its first record, and Records counts offsets. If the batches cover fewer offsets, the others, at the
// end, belong to records that were removed from the other log: they stay free. There are no descriptors, as the
// producers are not known.
//
// The log gives a restored entry its offsets only if the log ends exactly at Number. Otherwise the entry is void, in
// the same way on every replica. So an entry that is proposed again, because its outcome was unknown, changes nothing.

// maxRestoredBytes is the largest size of the batches in a restored entry. A batch that lost records can be larger than
// MaxEntryBytes.
const maxRestoredBytes = wire.MaxFilteredBatch

// EncodeRestored encodes a restored entry that covers offsetCount offsets from base on. batchBytes holds recordCountAt
// batches, back to back. time is in Unix milliseconds.
func EncodeRestored(base storage.Offset, offsetCount uint32, time int64, batchCount int, batchBytes []byte) []byte {
	b := make([]byte, HeaderBytes, HeaderBytes+len(batchBytes))
	h := Header{
		Kind:    KindRestored,
		Number:  uint64(base),
		Batches: uint32(batchCount),
		Records: offsetCount,
		Time:    time,
		Region:  uint32(len(batchBytes)),
	}
	h.Put(b)
	return append(b, batchBytes...)
}

// checkRestored checks that the batches of a restored entry are whole and have no more offsets than the entry.
func checkRestored(b []byte, h Header) error {
	batches := uint32(0)
	offsets := uint64(0)
	for rest := b[HeaderBytes:]; len(rest) > 0; {
		one, err := wire.ParseBatch(rest)
		if err != nil {
			return rpc.Malformed("entry", "restored batch: %v", err)
		}
		batches++
		offsets += uint64(one.Span)
		rest = rest[len(one.Bytes):]
	}
	if batches != h.Batches || offsets > uint64(h.Records) {
		return rpc.Malformed("entry", "%d restored batches with %d offsets, but the header says %d and %d",
			batches, offsets, h.Batches, h.Records)
	}
	return nil
}

// restoredDescriptors describes the batches of a restored entry. Their producers are not known.
func restoredDescriptors(e storage.Entry) (iter.Seq[Descriptor], error) {
	h, err := Parse(e.Payload)
	if err == nil && h.Records != e.Records {
		err = rpc.Malformed("entry", "the log says %d records, but the entry says %d", e.Records, h.Records)
	}
	return func(yield func(Descriptor) bool) {
		offset := e.Base
		for rest := e.Payload[HeaderBytes:]; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil || !yield(Descriptor{Sequence: b.Sequence, Count: b.Span, Offset: offset}) {
				return
			}
			offset += storage.Offset(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}, err
}

func isRestored(payload []byte) bool {
	return len(payload) >= HeaderBytes && Kind(payload[1]) == KindRestored && payload[0] == KindRestored.version()
}
