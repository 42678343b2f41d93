package rpc

import (
	"encoding/binary"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// InstallRecordsRequest is an install of a snapshot by a leader with settled records.
type InstallRecordsRequest struct {
	*hraft.InstallSnapshotRequest
	LogStart storage.Offset // first offset that the leader can send
	// Since is a time, Unix milliseconds. The leader may have removed records of deletions that are older. A follower
	// whose last record is older does not know of these deletions, so it keeps none of its records.
	Since int64
}

// RecordsRequest asks a replica for its records with offsets of [From, To). Everything below To is committed. Only nodes
// of 0.3.0 send it without a size, after a refusal.
type RecordsRequest struct{ From, To storage.Offset }

// SizedRecordsRequest is a RecordsRequest that says about how large the answer may be.
type SizedRecordsRequest struct {
	RecordsRequest
	Bytes int // at most MaxRecordsBytes
}

// MaxRecordsBytes is the largest size that a request may ask for.
const MaxRecordsBytes = 8 << 20

// RecordsResponse answers a RecordsRequest. Entries has the entries that hold the next records, one after the other:
//
//	Index u64 | Term u64 | Type u8 | Records u32 | Base u64 | Time i64 | Length u32 | Payload
//
// An entry without payload stands for records that are lost on all replicas.
type RecordsResponse struct {
	Next    storage.Offset // where the next request begins; To if nothing is left
	Entries []byte
}

// EntriesResponse is the part of a SurveyResponse with the entries.
type EntriesResponse struct {
	// Next is the entry after the last one in Entries. Without Entries, the replica does not have the entries before
	// Next: they are damaged there too, or were deleted. If Next is From, the replica may get them later.
	Next    storage.Index
	Entries []byte // as in a RecordsResponse
}

// AppendEntry appends an entry as in a RecordsResponse.
func AppendEntry(b []byte, e storage.Entry) []byte {
	b = AppendUint64s(b, uint64(e.Index), uint64(e.Term))
	b = append(b, e.Type)
	b = binary.LittleEndian.AppendUint32(b, e.Records)
	b = AppendUint64s(b, uint64(e.Base), uint64(e.Time))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Payload)))
	return append(b, e.Payload...)
}

// EachEntry calls add for each entry in b. The payload aliases b.
func EachEntry(b []byte, add func(storage.Entry) error) error {
	d := unpacker{b: b}
	for len(d.b) > 0 {
		e := storage.Entry{
			Index:   storage.Index(d.u64()),
			Term:    storage.Term(d.u64()),
			Type:    d.u8(),
			Records: d.u32(),
			Base:    storage.Offset(d.u64()),
			Time:    int64(d.u64()),
		}
		e.Payload = d.take(uint64(d.u32()))
		if d.bad {
			return Malformed("message", "records are cut short")
		}
		if err := add(e); err != nil {
			return err
		}
	}
	return nil
}
