package raft

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// These are the messages between the Muxes of two nodes. Each message is the payload of a RAFT frame (wire.Raft). The frame's Kind names
// the request. The answer has the same Kind and Corr, or the Kind kindError. A request with Corr 0 gets no answer. Integers are
// little-endian.
//
//	kind  request                                                   answer
//	1     append: Term u64 | PrevIndex u64 | PrevTerm u64 |         Term u64 | LastIndex u64 | Flags u8:
//	      Commit u64 | Count u32 | Count times (Term u64,             1 success; 2 after a failure: retry
//	      Type u8, Length u32) | the payloads, one after the other    without delay, else: no reader waits
//	2     vote: Term u64 | LastIndex u64 | LastTerm u64 |           Term u64 | Granted u8
//	      Transfer u8
//	3     pre-vote: Term u64 | LastIndex u64 | LastTerm u64         Term u64 | Granted u8
//	4     timeout now: nothing                                      nothing
//	5     install: Term u64 | LastIndex u64 | LastTerm u64 |        Term u64 | Success u8
//	      ConfigurationIndex u64 | Length u32 | Configuration |
//	      the snapshot
//	6     confirm: nothing                                          Applied u64
//	7     forward: the request                                      nothing
//	8     ask (of no group): Kind u8 | the request                  the answer
//	9     install of a leader with settled records:                 as install
//	      LogStart u64 | Since i64 | as install
//	10    records: From u64 | To u64                                Next u64 | entries (group_records.go)
//	11    entries: From u64 | To u64                                Next u64 | entries, as for records (group_repair.go)
//	12    outline of an append (group_seed.go): From u64 | To u64 |       Resume u64 | as append
//	      SHA-256, 32 bytes | Count u32 | Count times Cut u32 |
//	      as append, without Cut bytes after each entry's header
//	13    rest (group_rest.go): Term u64 | LastIndex u64            nothing, when the rest ends
//	14    read index (group_readindex.go): nothing                  as confirm
//	15    survey (group_survey.go): From u64 | To u64 | Snapshot u8     u64 each: EndTerm, EndIndex, AfterTerm, AfterIndex,
//	                                                                First, Committed, Applied, Start, Settled | u8 each:
//	                                                                Leads, Doubt, Torn, Fresh | Count u32 | Count times
//	                                                                (Voter u8, Length u8, server) |
//	                                                                Length u32, snapshot | Length u32, remains | as entries
//	16    role of the connection (mux_data.go): Data u8              nothing
//	17    records of a size: From u64 | To u64 | Bytes u64          as records
//	18    led (group_formerleader.go): Term u64                     LastIndex u64
//	255   -                                                         error: Code u8 | text; for "not leader"
//	                                                                the text is the leader's name, or empty
//
// Each message is followed by a CRC-32C of its payload (muxConn.send). TCP's own checksum misses about one altered packet in 65,000.
//
// The first entry of an append has index PrevIndex+1, and the others the next indexes. Messages do not name their sender: it is the server
// at the other end of the connection.
//
// The layout of a kind never changes: a new layout gets a new kind. A node refuses a kind that it does not know (ErrRefused). Any other
// message that it cannot read ends the connection.
const (
	kindAppend         uint8 = 1
	kindVote           uint8 = 2
	kindPreVote        uint8 = 3
	kindTimeoutNow     uint8 = 4
	kindInstall        uint8 = 5
	kindConfirm        uint8 = 6
	kindForward        uint8 = 7
	kindAsk            uint8 = 8
	kindInstallRecords uint8 = 9
	kindRecords        uint8 = 10
	kindEntries        uint8 = 11
	kindOutline        uint8 = 12
	kindRest           uint8 = 13
	kindReadIndex      uint8 = 14
	kindSurvey         uint8 = 15
	kindRole           uint8 = 16
	kindSizedRecords   uint8 = 17
	kindLed            uint8 = 18
	kindError          uint8 = 255
)

// Sizes in bytes.
const (
	appendHeadBytes  = 8 + 8 + 8 + 8 + 4
	appendEntryBytes = 8 + 1 + 4
	installHeadBytes = 8 + 8 + 8 + 8 + 4

	// maxAppendEntries is the largest number of entries in one append. It is the upper limit of GroupConfig.MaxAppendEntries.
	maxAppendEntries = 1024
	// maxMessageBytes is the largest payload of a RAFT frame. The frame's
	// Length also counts the rest of the header, Group, Kind and the checksum.
	maxMessageBytes = wire.MaxFrameLimit - (wire.HeaderBytes - 4) - binary.MaxVarintLen64 - 1 - sumBytes
)

// message is a request or an answer to be sent. The connection writes head and then body, without copying body.
type message struct {
	group uint64
	kind  uint8
	head  []byte
	body  [][]byte
	size  int // of body, in bytes

	data    bool          // it belongs on the data connection
	entries bool          // it is an append with entries, so it must not overtake another one of its group
	corr    uint32        // set when it is queued
	taken   chan struct{} // if not nil, closed when its write begins
}

func (m *message) add(b []byte) {
	if len(b) > 0 {
		m.body = append(m.body, b)
		m.size += len(b)
	}
}

// encodeRequest encodes a request of Peers.Call.
//
// Errors: ErrTooLarge; ErrRefused for a type that Call does not know; errors from reading snapshot.
func encodeRequest(group uint64, request any, snapshot io.Reader) (message, error) {
	m := message{group: group, data: carriesData(group, request)}
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		m.kind, m.entries = kindAppend, len(r.Entries) > 0
		if len(r.Entries) > maxAppendEntries {
			return m, fmt.Errorf("%w: an append of %d entries", ErrTooLarge, len(r.Entries))
		}
		b := make([]byte, 0, appendHeadBytes+appendEntryBytes*len(r.Entries))
		b = appendUint64s(b, r.Term, r.PrevLogEntry, r.PrevLogTerm, r.LeaderCommitIndex)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Entries)))
		if len(r.Entries) > 0 {
			m.body = make([][]byte, 0, len(r.Entries)+1) // one place more, for the checksum
		}
		for i, e := range r.Entries {
			if e.Index != r.PrevLogEntry+1+uint64(i) {
				panic(fmt.Sprintf("raft: an append after index %d has index %d at place %d", r.PrevLogEntry, e.Index, i))
			}
			b = binary.LittleEndian.AppendUint64(b, e.Term)
			b = append(b, byte(e.Type))
			b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
			m.add(e.Data)
		}
		m.head = b
	case *outlineRequest:
		var err error
		if m, err = encodeRequest(group, r.rest, nil); err != nil {
			return m, err
		}
		b := append(appendUint64s(nil, uint64(r.from), uint64(r.to)), r.sum[:]...)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.cuts)))
		for _, cut := range r.cuts {
			b = binary.LittleEndian.AppendUint32(b, cut)
		}
		m.kind, m.head = kindOutline, append(b, m.head...)
	case *hraft.RequestVoteRequest:
		m.kind = kindVote
		m.head = appendBool(appendUint64s(nil, r.Term, r.LastLogIndex, r.LastLogTerm), r.LeadershipTransfer)
	case *hraft.RequestPreVoteRequest:
		m.kind = kindPreVote
		m.head = appendUint64s(nil, r.Term, r.LastLogIndex, r.LastLogTerm)
	case *hraft.TimeoutNowRequest:
		m.kind = kindTimeoutNow
	case *hraft.InstallSnapshotRequest:
		m.kind = kindInstall
		if err := m.addInstall(r, snapshot); err != nil {
			return m, err
		}
	case *InstallRecordsRequest:
		m.kind, m.head = kindInstallRecords, appendUint64s(nil, uint64(r.LogStart), uint64(r.Since))
		if err := m.addInstall(r.InstallSnapshotRequest, snapshot); err != nil {
			return m, err
		}
	case *RecordsRequest:
		m.kind, m.head = kindRecords, appendUint64s(nil, uint64(r.From), uint64(r.To))
	case *sizedRecordsRequest:
		m.kind, m.head = kindSizedRecords, appendUint64s(nil, uint64(r.From), uint64(r.To), uint64(r.bytes))
	case *EntriesRequest:
		m.kind, m.head = kindEntries, appendUint64s(nil, uint64(r.From), uint64(r.To))
	case *surveyRequest:
		m.kind, m.head = kindSurvey, appendBool(appendUint64s(nil, uint64(r.from), uint64(r.to)), r.snapshot)
	case *ledRequest:
		m.kind, m.head = kindLed, appendUint64s(nil, uint64(r.term))
	case *roleRequest:
		m.kind, m.head = kindRole, appendBool(nil, r.data)
	case *restRequest:
		m.kind, m.head = kindRest, appendUint64s(nil, r.term, r.last)
	case *ConfirmRequest:
		m.kind = kindConfirm
	case *readIndexRequest:
		m.kind = kindReadIndex
	case *ForwardRequest:
		m.kind = kindForward
		m.add(r.Data)
	default:
		return m, fmt.Errorf("%w: %T", ErrRefused, request)
	}
	return m, m.check()
}

// addInstall adds the fields of an install and the snapshot.
func (m *message) addInstall(r *hraft.InstallSnapshotRequest, snapshot io.Reader) error {
	b, err := io.ReadAll(io.LimitReader(snapshot, maxMessageBytes+1))
	if err != nil {
		return err
	}
	m.head = appendUint64s(m.head, r.Term, r.LastLogIndex, r.LastLogTerm, r.ConfigurationIndex)
	m.head = binary.LittleEndian.AppendUint32(m.head, uint32(len(r.Configuration)))
	m.add(r.Configuration)
	m.add(b)
	return nil
}

func (m *message) check() error {
	if n := len(m.head) + m.size; n > maxMessageBytes {
		return fmt.Errorf("%w: a message of %d bytes, limit %d", ErrTooLarge, n, maxMessageBytes)
	}
	return nil
}

// readAppend reads an append of size bytes. Each entry gets its own slice of exactly its size, because the log keeps it. sender becomes the
// header of the request. readAppend also returns sum, updated with the bytes that it read.
//
// Errors: ErrFormat, before memory is allocated for the entries; errors of r.
func readAppend(r *bufio.Reader, size int, sender hraft.RPCHeader, sum uint32) (*hraft.AppendEntriesRequest, uint32, error) {
	if size < appendHeadBytes {
		return nil, 0, malformed("append", "%d bytes are fewer than the head's %d", size, appendHeadBytes)
	}
	b, err := r.Peek(appendHeadBytes)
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
	if count > maxAppendEntries || size < appendHeadBytes+appendEntryBytes*count {
		return nil, 0, malformed("append", "%d entries in %d bytes", count, size)
	}
	sum = addSum(sum, b)
	if _, err := r.Discard(appendHeadBytes); err != nil {
		return nil, 0, err
	}
	if count == 0 {
		if size != appendHeadBytes {
			return nil, 0, malformed("append", "%d bytes without entries", size)
		}
		return req, sum, nil
	}
	if b, err = r.Peek(appendEntryBytes * count); err != nil {
		return nil, 0, err
	}
	payload := uint64(size - appendHeadBytes - appendEntryBytes*count)
	var all uint64
	for i := range count {
		all += uint64(binary.LittleEndian.Uint32(b[appendEntryBytes*i+9:]))
	}
	if all != payload {
		return nil, 0, malformed("append", "the payloads should have %d bytes, but %d follow", all, payload)
	}
	logs := make([]hraft.Log, count)
	lengths := make([]int, count)
	req.Entries = make([]*hraft.Log, count)
	for i := range logs {
		e := b[appendEntryBytes*i:]
		logs[i] = hraft.Log{
			Index: req.PrevLogEntry + 1 + uint64(i),
			Term:  binary.LittleEndian.Uint64(e),
			Type:  hraft.LogType(e[8]),
		}
		lengths[i] = int(binary.LittleEndian.Uint32(e[9:]))
		req.Entries[i] = &logs[i]
	}
	sum = addSum(sum, b)
	if _, err := r.Discard(appendEntryBytes * count); err != nil {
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
		sum = addSum(sum, logs[i].Data)
	}
	return req, sum, nil
}

// decodeRequest decodes any request of a group, except an append. The result aliases b. body is the snapshot of an install.
//
// Errors: ErrRefused for a kind that this version does not know; ErrFormat.
func decodeRequest(kind uint8, b []byte, sender hraft.RPCHeader) (request any, body []byte, err error) {
	d := unpacker{b: b}
	switch kind {
	case kindVote:
		request = &hraft.RequestVoteRequest{
			RPCHeader: sender, Term: d.u64(), LastLogIndex: d.u64(), LastLogTerm: d.u64(), LeadershipTransfer: d.bool(),
		}
	case kindPreVote:
		request = &hraft.RequestPreVoteRequest{RPCHeader: sender, Term: d.u64(), LastLogIndex: d.u64(), LastLogTerm: d.u64()}
	case kindTimeoutNow:
		request = &hraft.TimeoutNowRequest{RPCHeader: sender}
	case kindInstall:
		request, body = d.install(sender)
	case kindInstallRecords:
		r := &InstallRecordsRequest{LogStart: storage.Offset(d.u64()), Since: int64(d.u64())}
		r.InstallSnapshotRequest, body = d.install(sender)
		request = r
	case kindRecords:
		request = &RecordsRequest{From: storage.Offset(d.u64()), To: storage.Offset(d.u64())}
	case kindSizedRecords:
		r, size := RecordsRequest{From: storage.Offset(d.u64()), To: storage.Offset(d.u64())}, d.u64()
		request, d.bad = &sizedRecordsRequest{r, int(size)}, d.bad || size > maxRecordsBytes
	case kindEntries:
		request = &EntriesRequest{From: storage.Index(d.u64()), To: storage.Index(d.u64())}
	case kindSurvey:
		request = &surveyRequest{from: storage.Index(d.u64()), to: storage.Index(d.u64()), snapshot: d.bool()}
	case kindLed:
		request = &ledRequest{storage.Term(d.u64())}
	case kindOutline:
		request = d.outline(sender)
	case kindRole:
		request = &roleRequest{data: d.bool()}
	case kindRest:
		request = &restRequest{RPCHeader: sender, term: d.u64(), last: d.u64()}
	case kindConfirm:
		request = &ConfirmRequest{}
	case kindReadIndex:
		request = &readIndexRequest{}
	case kindForward:
		request = &ForwardRequest{Data: d.take(uint64(len(b)))}
	default:
		return nil, nil, fmt.Errorf("%w: kind %d", ErrRefused, kind)
	}
	return request, body, d.done(kind)
}

func (d *unpacker) install(sender hraft.RPCHeader) (r *hraft.InstallSnapshotRequest, body []byte) {
	r = &hraft.InstallSnapshotRequest{
		RPCHeader: sender, SnapshotVersion: hraft.SnapshotVersionMax,
		Term: d.u64(), LastLogIndex: d.u64(), LastLogTerm: d.u64(), ConfigurationIndex: d.u64(),
	}
	r.Configuration = d.take(uint64(d.u32()))
	body = d.take(uint64(len(d.b)))
	r.Size = int64(len(body))
	return r, body
}

func (d *unpacker) outline(sender hraft.RPCHeader) *outlineRequest {
	o := &outlineRequest{from: storage.Offset(d.u64()), to: storage.Offset(d.u64())}
	copy(o.sum[:], d.take(uint64(len(o.sum))))
	for cuts := d.take(4 * uint64(d.u32())); len(cuts) > 0; cuts = cuts[4:] {
		o.cuts = append(o.cuts, binary.LittleEndian.Uint32(cuts))
	}
	b := d.take(uint64(len(d.b)))
	var err error
	o.rest, _, err = readAppend(bufio.NewReaderSize(bytes.NewReader(b), len(b)), len(b), sender, 0)
	d.bad = d.bad || err != nil || !o.valid()
	return o
}

// encodeResponse encodes the answer to a request of a group.
func encodeResponse(response any) []byte {
	switch r := response.(type) {
	case *hraft.AppendEntriesResponse:
		var flags byte
		if r.Success {
			flags |= 1
		}
		if r.NoRetryBackoff {
			flags |= 2
		}
		return append(appendUint64s(make([]byte, 0, 17), r.Term, r.LastLog), flags)
	case *outlineResponse:
		return append(appendUint64s(nil, uint64(r.resume)), encodeResponse(&r.appended)...)
	case *hraft.RequestVoteResponse:
		return appendBool(appendUint64s(nil, r.Term), r.Granted)
	case *hraft.RequestPreVoteResponse:
		return appendBool(appendUint64s(nil, r.Term), r.Granted)
	case *hraft.InstallSnapshotResponse:
		return appendBool(appendUint64s(nil, r.Term), r.Success)
	case *hraft.TimeoutNowResponse, *ForwardResponse:
		return nil
	case *ledResponse:
		return appendUint64s(nil, uint64(r.last))
	case *ConfirmResponse:
		return appendUint64s(nil, uint64(r.Applied))
	case *RecordsResponse:
		return append(appendUint64s(make([]byte, 0, 8+len(r.Entries)), uint64(r.Next)), r.Entries...)
	case *EntriesResponse:
		return append(appendUint64s(make([]byte, 0, 8+len(r.Entries)), uint64(r.Next)), r.Entries...)
	case *surveyResponse:
		b := appendUint64s(nil, uint64(r.end.term), uint64(r.end.index), uint64(r.after.term), uint64(r.after.index),
			uint64(r.first), uint64(r.committed), uint64(r.applied), uint64(r.start), uint64(r.settled))
		for _, flag := range []bool{r.leads, r.doubt, r.torn, r.fresh} {
			b = appendBool(b, flag)
		}
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.members)))
		for _, m := range r.members {
			b = append(append(appendBool(b, m.Voter), byte(len(m.Server))), m.Server...)
		}
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(r.snapshot))), r.snapshot...)
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(r.remains))), r.remains...)
		return append(b, encodeResponse(&r.EntriesResponse)...)
	}
	panic(fmt.Sprintf("raft: no encoding for %T", response))
}

// decodeResponse decodes the answer to a request of a group into response.
func decodeResponse(kind uint8, b []byte, response any) error {
	d := unpacker{b: b}
	switch r := response.(type) {
	case *hraft.AppendEntriesResponse:
		r.Term, r.LastLog = d.u64(), d.u64()
		flags := d.u8()
		d.bad = d.bad || flags > 3
		r.Success, r.NoRetryBackoff = flags&1 != 0, flags&2 != 0
	case *outlineResponse:
		r.resume = storage.Offset(d.u64())
		return decodeResponse(kind, d.b, &r.appended) // a message that is too short leaves no bytes, which is an error
	case *hraft.RequestVoteResponse:
		r.Term, r.Granted = d.u64(), d.bool()
	case *hraft.RequestPreVoteResponse:
		r.Term, r.Granted = d.u64(), d.bool()
	case *hraft.InstallSnapshotResponse:
		r.Term, r.Success = d.u64(), d.bool()
	case *hraft.TimeoutNowResponse, *ForwardResponse:
	case *ledResponse:
		r.last = storage.Index(d.u64())
	case *ConfirmResponse:
		r.Applied = storage.Index(d.u64())
	case *RecordsResponse:
		r.Next = storage.Offset(d.u64())
		r.Entries = d.take(uint64(len(d.b)))
	case *EntriesResponse:
		r.Next = storage.Index(d.u64())
		r.Entries = d.take(uint64(len(d.b)))
	case *surveyResponse:
		r.end = position{storage.Term(d.u64()), storage.Index(d.u64())}
		r.after = position{storage.Term(d.u64()), storage.Index(d.u64())}
		r.first, r.committed, r.applied = storage.Index(d.u64()), storage.Index(d.u64()), storage.Index(d.u64())
		r.start, r.settled = storage.Offset(d.u64()), storage.Offset(d.u64())
		r.leads, r.doubt, r.torn, r.fresh = d.bool(), d.bool(), d.bool(), d.bool()
		for n := d.u32(); n > 0 && !d.bad; n-- {
			r.members = append(r.members, Member{Voter: d.bool(), Server: ServerID(d.take(uint64(d.u8())))})
		}
		if r.snapshot, r.remains = d.take(uint64(d.u32())), d.take(uint64(d.u32())); !d.bad {
			return decodeResponse(kind, d.b, &r.EntriesResponse)
		}
	default:
		panic(fmt.Sprintf("raft: no decoding for %T", response))
	}
	return d.done(kind)
}

const codeNotLeader = 1

// errorCodes lists the errors that another node can still match with
// errors.Is. The index is the error's code. Code 0 stands for any other error.
var errorCodes = [...]error{
	codeNotLeader: ErrNotLeader, 2: ErrUnknownOutcome, 3: ErrClosed, 4: ErrRefused, 5: ErrNoPeer,
}

// encodeError encodes an error as an answer of kind kindError.
func encodeError(err error) []byte {
	if e, ok := errors.AsType[*NotLeaderError](err); ok {
		return append([]byte{codeNotLeader}, e.Leader...)
	}
	if errors.Is(err, ErrNotLeader) {
		return []byte{codeNotLeader}
	}
	for code, known := range errorCodes {
		if known != nil && errors.Is(err, known) {
			return append([]byte{byte(code)}, err.Error()...)
		}
	}
	return append([]byte{0}, err.Error()...)
}

// decodeError decodes an answer of kind kindError. group is the group of the request.
func decodeError(group uint64, from ServerID, b []byte) error {
	if len(b) == 0 {
		return malformed("error", "no bytes")
	}
	if b[0] == codeNotLeader {
		return &NotLeaderError{Group: group, Leader: ServerID(b[1:])}
	}
	e := &RemoteError{Server: from, Text: string(b[1:])}
	if int(b[0]) < len(errorCodes) {
		e.reason = errorCodes[b[0]]
	}
	return e
}

// RemoteError is an error that another node returned. It unwraps to ErrUnknownOutcome,
// ErrClosed, ErrRefused or ErrNoPeer if the error was one of these on that node.
type RemoteError struct {
	Server ServerID
	Text   string
	reason error // nil if there is only the text
}

func (e *RemoteError) Error() string { return fmt.Sprintf("server %s: %s", e.Server, e.Text) }
func (e *RemoteError) Unwrap() error { return e.reason }

// unpacker reads fields from the front of a message. Fields after the end are zero, and done then returns an error.
type unpacker struct {
	b   []byte
	bad bool
}

func (d *unpacker) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.b, d.bad = nil, true
		return nil
	}
	p := d.b[:n:n]
	d.b = d.b[n:]
	return p
}

func (d *unpacker) u64() uint64 {
	if p := d.take(8); p != nil {
		return binary.LittleEndian.Uint64(p)
	}
	return 0
}

func (d *unpacker) u32() uint32 {
	if p := d.take(4); p != nil {
		return binary.LittleEndian.Uint32(p)
	}
	return 0
}

func (d *unpacker) u8() uint8 {
	if p := d.take(1); p != nil {
		return p[0]
	}
	return 0
}

func (d *unpacker) bool() bool {
	v := d.u8()
	d.bad = d.bad || v > 1
	return v == 1
}

func (d *unpacker) done(kind uint8) error {
	if d.bad || len(d.b) != 0 {
		return malformed("message", "kind %d has a wrong size or an invalid value", kind)
	}
	return nil
}

func appendUint64s(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return b
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}
