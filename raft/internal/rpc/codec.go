package rpc

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// These are the kinds of messages; see the package comment.
const (
	KindAppend         uint8 = 1
	KindVote           uint8 = 2
	KindPreVote        uint8 = 3
	KindTimeoutNow     uint8 = 4
	KindInstall        uint8 = 5
	KindConfirm        uint8 = 6
	KindForward        uint8 = 7
	KindAsk            uint8 = 8
	KindInstallRecords uint8 = 9
	KindRecords        uint8 = 10
	KindOutline        uint8 = 12
	KindRest           uint8 = 13
	KindReadIndex      uint8 = 14
	KindSurvey         uint8 = 15
	KindRole           uint8 = 16
	KindSizedRecords   uint8 = 17
	KindLed            uint8 = 18
	KindVersion        uint8 = 19
	KindError          uint8 = 255
)

// Sizes in bytes.
const (
	AppendHeadBytes  = 8 + 8 + 8 + 8 + 4
	AppendEntryBytes = 8 + 1 + 4

	// MaxAppendEntries is the largest number of entries in one append. It is the upper limit of
	// GroupConfig.MaxAppendEntries.
	MaxAppendEntries = 1024
	// maxMessageBytes is the largest payload of a RAFT frame. The frame's
	// Length also counts the rest of the header, Group, Kind and the checksum.
	maxMessageBytes = wire.MaxFrameLimit - (wire.HeaderBytes - 4) - binary.MaxVarintLen64 - 1 - SumBytes
)

// Message is a request or an answer to be sent. The connection writes head and then body, without copying body.
type Message struct {
	Group uint64
	Kind  uint8
	Head  []byte
	Body  [][]byte
	Size  int // of body, in bytes

	Data    bool          // it belongs on a data connection
	Entries bool          // it is an append with entries, so it must not overtake another one of its group
	Corr    uint32        // set when it is queued
	Taken   chan struct{} // if not nil, closed when its write begins
}

// Add appends b to the body, without copying it.
func (m *Message) Add(b []byte) {
	if len(b) > 0 {
		m.Body = append(m.Body, b)
		m.Size += len(b)
	}
}

// EncodeRequest encodes a request of Transport.Call.
//
// Errors: ErrTooLarge; ErrRefused for a type that Call does not know; errors from reading snapshot.
func EncodeRequest(group uint64, request any, snapshot io.Reader) (Message, error) {
	m := Message{Group: group, Data: carriesData(group, request)}
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		m.Kind = KindAppend
		m.Entries = len(r.Entries) > 0
		if len(r.Entries) > MaxAppendEntries {
			return m, fmt.Errorf("%w: an append of %d entries", ErrTooLarge, len(r.Entries))
		}
		b := make([]byte, 0, AppendHeadBytes+AppendEntryBytes*len(r.Entries))
		b = AppendUint64s(b, r.Term, r.PrevLogEntry, r.PrevLogTerm, r.LeaderCommitIndex)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Entries)))
		if len(r.Entries) > 0 {
			m.Body = make([][]byte, 0, len(r.Entries)+1) // one place more, for the checksum
		}
		for i, e := range r.Entries {
			if e.Index != r.PrevLogEntry+1+uint64(i) {
				panic(fmt.Sprintf("raft: an append after index %d has index %d at place %d", r.PrevLogEntry, e.Index, i))
			}
			b = binary.LittleEndian.AppendUint64(b, e.Term)
			b = append(b, byte(e.Type))
			b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
			m.Add(e.Data)
		}
		m.Head = b
	case *OutlineRequest:
		var err error
		m, err = EncodeRequest(group, r.Rest, nil)
		if err != nil {
			return m, err
		}
		b := append(AppendUint64s(nil, uint64(r.From), uint64(r.To)), r.Sum[:]...)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Cuts)))
		for _, cut := range r.Cuts {
			b = binary.LittleEndian.AppendUint32(b, cut)
		}
		m.Kind = KindOutline
		m.Head = append(b, m.Head...)
	case *hraft.RequestVoteRequest:
		m.Kind = KindVote
		m.Head = appendBool(AppendUint64s(nil, r.Term, r.LastLogIndex, r.LastLogTerm), r.LeadershipTransfer)
	case *hraft.RequestPreVoteRequest:
		m.Kind = KindPreVote
		m.Head = AppendUint64s(nil, r.Term, r.LastLogIndex, r.LastLogTerm)
	case *hraft.TimeoutNowRequest:
		m.Kind = KindTimeoutNow
	case *hraft.InstallSnapshotRequest:
		m.Kind = KindInstall
		if err := m.addInstall(r, snapshot); err != nil {
			return m, err
		}
	case *InstallRecordsRequest:
		m.Kind = KindInstallRecords
		m.Head = AppendUint64s(nil, uint64(r.LogStart), uint64(r.Since))
		if err := m.addInstall(r.InstallSnapshotRequest, snapshot); err != nil {
			return m, err
		}
	case *RecordsRequest:
		m.Kind = KindRecords
		m.Head = AppendUint64s(nil, uint64(r.From), uint64(r.To))
	case *SizedRecordsRequest:
		m.Kind = KindSizedRecords
		m.Head = AppendUint64s(nil, uint64(r.From), uint64(r.To), uint64(r.Bytes))
	case *SurveyRequest:
		m.Kind = KindSurvey
		m.Head = appendBool(AppendUint64s(nil, uint64(r.From), uint64(r.To)), r.Snapshot)
	case *LedRequest:
		m.Kind = KindLed
		m.Head = AppendUint64s(nil, uint64(r.Term))
	case *RoleRequest:
		m.Kind = KindRole
		m.Head = appendBool(nil, r.Data)
	case *RestRequest:
		m.Kind = KindRest
		m.Head = AppendUint64s(nil, r.Term, r.Last)
	case *ConfirmRequest:
		m.Kind = KindConfirm
	case *ReadIndexRequest:
		m.Kind = KindReadIndex
	case *ForwardRequest:
		m.Kind = KindForward
		m.Add(r.Data)
	default:
		return m, fmt.Errorf("%w: %T", ErrRefused, request)
	}
	return m, m.Check()
}

// addInstall adds the fields of an install and the snapshot.
func (m *Message) addInstall(r *hraft.InstallSnapshotRequest, snapshot io.Reader) error {
	b, err := io.ReadAll(io.LimitReader(snapshot, maxMessageBytes+1))
	if err != nil {
		return err
	}
	m.Head = AppendUint64s(m.Head, r.Term, r.LastLogIndex, r.LastLogTerm, r.ConfigurationIndex)
	m.Head = binary.LittleEndian.AppendUint32(m.Head, uint32(len(r.Configuration)))
	m.Add(r.Configuration)
	m.Add(b)
	return nil
}

// Check returns ErrTooLarge if the message does not fit into a frame.
func (m *Message) Check() error {
	if n := len(m.Head) + m.Size; n > maxMessageBytes {
		return fmt.Errorf("%w: a message of %d bytes, limit %d", ErrTooLarge, n, maxMessageBytes)
	}
	return nil
}

// ReadAppend reads an append of size bytes. Each entry gets its own slice of exactly its size, because the log keeps
// it. sender becomes the header of the request. ReadAppend also returns sum, updated with the bytes that it read.
//
// Errors: ErrFormat, before memory is allocated for the entries; errors of r.
func ReadAppend(
	r *bufio.Reader, size int, sender hraft.RPCHeader, sum uint32,
) (*hraft.AppendEntriesRequest, uint32, error) {
	if size < AppendHeadBytes {
		return nil, 0, Malformed("append", "%d bytes are fewer than the head's %d", size, AppendHeadBytes)
	}
	b, err := r.Peek(AppendHeadBytes)
	if err != nil {
		return nil, 0, err
	}
	req := &hraft.AppendEntriesRequest{
		RPCHeader:         sender,
		Term:              binary.LittleEndian.Uint64(b),
		PrevLogEntry:      binary.LittleEndian.Uint64(b[8:]),
		PrevLogTerm:       binary.LittleEndian.Uint64(b[16:]),
		LeaderCommitIndex: binary.LittleEndian.Uint64(b[24:]),
	}
	count := int(binary.LittleEndian.Uint32(b[32:]))
	if count > MaxAppendEntries || size < AppendHeadBytes+AppendEntryBytes*count {
		return nil, 0, Malformed("append", "%d entries in %d bytes", count, size)
	}
	sum = AddSum(sum, b)
	if _, err := r.Discard(AppendHeadBytes); err != nil {
		return nil, 0, err
	}
	if count == 0 {
		if size != AppendHeadBytes {
			return nil, 0, Malformed("append", "%d bytes without entries", size)
		}
		return req, sum, nil
	}
	b, err = r.Peek(AppendEntryBytes * count)
	if err != nil {
		return nil, 0, err
	}
	payload := uint64(size - AppendHeadBytes - AppendEntryBytes*count)
	var all uint64
	for i := range count {
		all += uint64(binary.LittleEndian.Uint32(b[AppendEntryBytes*i+9:]))
	}
	if all != payload {
		return nil, 0, Malformed("append", "the payloads should have %d bytes, but %d follow", all, payload)
	}
	logs := make([]hraft.Log, count)
	lengths := make([]int, count)
	req.Entries = make([]*hraft.Log, count)
	for i := range logs {
		e := b[AppendEntryBytes*i:]
		logs[i] = hraft.Log{
			Index: req.PrevLogEntry + 1 + uint64(i),
			Term:  binary.LittleEndian.Uint64(e),
			Type:  hraft.LogType(e[8]),
		}
		lengths[i] = int(binary.LittleEndian.Uint32(e[9:]))
		req.Entries[i] = &logs[i]
	}
	sum = AddSum(sum, b)
	if _, err := r.Discard(AppendEntryBytes * count); err != nil {
		return nil, 0, err
	}
	for i, n := range lengths {
		if n == 0 {
			continue
		}
		logs[i].Data = make([]byte, n)
		if _, err := io.ReadFull(r, logs[i].Data); err != nil {
			return nil, 0, err
		}
		sum = AddSum(sum, logs[i].Data)
	}
	return req, sum, nil
}

// DecodeRequest decodes any request of a group, except an append. The result aliases b. body is the snapshot of an
// install.
//
// Errors: ErrRefused for a kind that this version does not know; ErrFormat.
func DecodeRequest(kind uint8, b []byte, sender hraft.RPCHeader) (request any, body []byte, err error) {
	d := unpacker{b: b}
	switch kind {
	case KindVote:
		request = &hraft.RequestVoteRequest{
			RPCHeader:          sender,
			Term:               d.u64(),
			LastLogIndex:       d.u64(),
			LastLogTerm:        d.u64(),
			LeadershipTransfer: d.bool(),
		}
	case KindPreVote:
		request = &hraft.RequestPreVoteRequest{
			RPCHeader:    sender,
			Term:         d.u64(),
			LastLogIndex: d.u64(),
			LastLogTerm:  d.u64(),
		}
	case KindTimeoutNow:
		request = &hraft.TimeoutNowRequest{RPCHeader: sender}
	case KindInstall:
		request, body = d.install(sender)
	case KindInstallRecords:
		r := &InstallRecordsRequest{LogStart: storage.Offset(d.u64()), Since: int64(d.u64())}
		r.InstallSnapshotRequest, body = d.install(sender)
		request = r
	case KindRecords:
		request = &RecordsRequest{From: storage.Offset(d.u64()), To: storage.Offset(d.u64())}
	case KindSizedRecords:
		r := RecordsRequest{From: storage.Offset(d.u64()), To: storage.Offset(d.u64())}
		size := d.u64()
		request = &SizedRecordsRequest{RecordsRequest: r, Bytes: int(size)}
		d.bad = d.bad || size > MaxRecordsBytes
	case KindSurvey:
		request = &SurveyRequest{From: storage.Index(d.u64()), To: storage.Index(d.u64()), Snapshot: d.bool()}
	case KindLed:
		request = &LedRequest{Term: storage.Term(d.u64())}
	case KindOutline:
		request = d.outline(sender)
	case KindRole:
		request = &RoleRequest{Data: d.bool()}
	case KindRest:
		request = &RestRequest{RPCHeader: sender, Term: d.u64(), Last: d.u64()}
	case KindConfirm:
		request = &ConfirmRequest{}
	case KindReadIndex:
		request = &ReadIndexRequest{}
	case KindForward:
		request = &ForwardRequest{Data: d.take(uint64(len(b)))}
	default:
		return nil, nil, fmt.Errorf("%w: kind %d", ErrRefused, kind)
	}
	return request, body, d.done(kind)
}

// install decodes the fields of a request to install a snapshot, and returns the snapshot as body.
func (d *unpacker) install(sender hraft.RPCHeader) (r *hraft.InstallSnapshotRequest, body []byte) {
	r = &hraft.InstallSnapshotRequest{
		RPCHeader:          sender,
		SnapshotVersion:    hraft.SnapshotVersionMax,
		Term:               d.u64(),
		LastLogIndex:       d.u64(),
		LastLogTerm:        d.u64(),
		ConfigurationIndex: d.u64(),
	}
	r.Configuration = d.take(uint64(d.u32()))
	body = d.take(uint64(len(d.b)))
	r.Size = int64(len(body))
	return r, body
}

// outline decodes an OutlineRequest.
func (d *unpacker) outline(sender hraft.RPCHeader) *OutlineRequest {
	o := &OutlineRequest{From: storage.Offset(d.u64()), To: storage.Offset(d.u64())}
	copy(o.Sum[:], d.take(uint64(len(o.Sum))))
	for cuts := d.take(4 * uint64(d.u32())); len(cuts) > 0; cuts = cuts[4:] {
		o.Cuts = append(o.Cuts, binary.LittleEndian.Uint32(cuts))
	}
	b := d.take(uint64(len(d.b)))
	var err error
	o.Rest, _, err = ReadAppend(bufio.NewReaderSize(bytes.NewReader(b), len(b)), len(b), sender, 0)
	d.bad = d.bad || err != nil || !o.valid()
	return o
}
