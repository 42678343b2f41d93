package rpc

import (
	"encoding/binary"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// These are the flags in the answer to an append.
const (
	flagSuccess        = 1 << 0
	flagNoRetryBackoff = 1 << 1
)

// EncodeResponse encodes the answer to a request of a group.
func EncodeResponse(response any) []byte {
	switch r := response.(type) {
	case *hraft.AppendEntriesResponse:
		var flags byte
		if r.Success {
			flags |= flagSuccess
		}
		if r.NoRetryBackoff {
			flags |= flagNoRetryBackoff
		}
		return append(AppendUint64s(make([]byte, 0, 17), r.Term, r.LastLog), flags)
	case *OutlineResponse:
		return append(AppendUint64s(nil, uint64(r.Resume)), EncodeResponse(&r.Appended)...)
	case *hraft.RequestVoteResponse:
		return appendBool(AppendUint64s(nil, r.Term), r.Granted)
	case *hraft.RequestPreVoteResponse:
		return appendBool(AppendUint64s(nil, r.Term), r.Granted)
	case *hraft.InstallSnapshotResponse:
		return appendBool(AppendUint64s(nil, r.Term), r.Success)
	case *hraft.TimeoutNowResponse, *ForwardResponse:
		return nil
	case *LedResponse:
		return AppendUint64s(nil, uint64(r.Last))
	case *ConfirmResponse:
		return AppendUint64s(nil, uint64(r.Applied))
	case *RecordsResponse:
		return append(AppendUint64s(make([]byte, 0, 8+len(r.Entries)), uint64(r.Next)), r.Entries...)
	case *EntriesResponse:
		return append(AppendUint64s(make([]byte, 0, 8+len(r.Entries)), uint64(r.Next)), r.Entries...)
	case *SurveyResponse:
		b := AppendUint64s(nil,
			uint64(r.End.Term), uint64(r.End.Index),
			uint64(r.After.Term), uint64(r.After.Index),
			uint64(r.First), uint64(r.Committed), uint64(r.Applied),
			uint64(r.Start), uint64(r.Settled))
		for _, flag := range []bool{r.Leads, r.Doubt, r.Torn, r.Fresh} {
			b = appendBool(b, flag)
		}
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Members)))
		for _, m := range r.Members {
			b = appendBool(b, m.Voter)
			b = append(b, byte(len(m.Server)))
			b = append(b, m.Server...)
		}
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(r.Snapshot))), r.Snapshot...)
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(r.Remains))), r.Remains...)
		return append(b, EncodeResponse(&r.EntriesResponse)...)
	}
	panic(fmt.Sprintf("raft: no encoding for %T", response))
}

// DecodeResponse decodes the answer to a request of a group into response.
func DecodeResponse(kind uint8, b []byte, response any) error {
	d := unpacker{b: b}
	switch r := response.(type) {
	case *hraft.AppendEntriesResponse:
		r.Term = d.u64()
		r.LastLog = d.u64()
		flags := d.u8()
		d.bad = d.bad || flags > flagSuccess|flagNoRetryBackoff
		r.Success = flags&flagSuccess != 0
		r.NoRetryBackoff = flags&flagNoRetryBackoff != 0
	case *OutlineResponse:
		r.Resume = storage.Offset(d.u64())
		return DecodeResponse(kind, d.b, &r.Appended) // a message that is too short leaves no bytes, which is an error
	case *hraft.RequestVoteResponse:
		r.Term = d.u64()
		r.Granted = d.bool()
	case *hraft.RequestPreVoteResponse:
		r.Term = d.u64()
		r.Granted = d.bool()
	case *hraft.InstallSnapshotResponse:
		r.Term = d.u64()
		r.Success = d.bool()
	case *hraft.TimeoutNowResponse, *ForwardResponse:
	case *LedResponse:
		r.Last = storage.Index(d.u64())
	case *ConfirmResponse:
		r.Applied = storage.Index(d.u64())
	case *RecordsResponse:
		r.Next = storage.Offset(d.u64())
		r.Entries = d.take(uint64(len(d.b)))
	case *EntriesResponse:
		r.Next = storage.Index(d.u64())
		r.Entries = d.take(uint64(len(d.b)))
	case *SurveyResponse:
		r.End = Position{Term: storage.Term(d.u64()), Index: storage.Index(d.u64())}
		r.After = Position{Term: storage.Term(d.u64()), Index: storage.Index(d.u64())}
		r.First = storage.Index(d.u64())
		r.Committed = storage.Index(d.u64())
		r.Applied = storage.Index(d.u64())
		r.Start = storage.Offset(d.u64())
		r.Settled = storage.Offset(d.u64())
		r.Leads = d.bool()
		r.Doubt = d.bool()
		r.Torn = d.bool()
		r.Fresh = d.bool()
		for n := d.u32(); n > 0 && !d.bad; n-- {
			r.Members = append(r.Members, Member{Voter: d.bool(), Server: ServerID(d.take(uint64(d.u8())))})
		}
		r.Snapshot = d.take(uint64(d.u32()))
		r.Remains = d.take(uint64(d.u32()))
		if !d.bad {
			return DecodeResponse(kind, d.b, &r.EntriesResponse)
		}
	default:
		panic(fmt.Sprintf("raft: no decoding for %T", response))
	}
	return d.done(kind)
}
