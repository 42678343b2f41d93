package rpc

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"testing"

	hraft "github.com/hashicorp/raft"
)

// bytes returns the message as it arrives.
func (m Message) bytes() []byte {
	b := bytes.Clone(m.Head)
	for _, part := range m.Body {
		b = append(b, part...)
	}
	return b
}

func snapshotReader(request any, body []byte) io.Reader {
	switch request.(type) {
	case *hraft.InstallSnapshotRequest, *InstallRecordsRequest:
		return bytes.NewReader(body)
	}
	return nil
}

const bufferBytes = 64 << 10

// readMessage decodes a request as a server does.
func readMessage(kind uint8, b []byte) (request any, body []byte, err error) {
	if kind == KindAppend {
		in := bufio.NewReaderSize(bytes.NewReader(b), bufferBytes)
		request, _, err = ReadAppend(in, len(b), header("1.1"), 0)
		if err == nil {
			_, err = in.ReadByte()
			if err == nil {
				return nil, nil, errors.New("bytes were left over")
			}
			err = nil
		}
		return request, nil, err
	}
	return DecodeRequest(kind, b, header("1.1"))
}

var requests = []any{
	&hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 7},
	&hraft.AppendEntriesRequest{
		RPCHeader: header("1.1"), Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, LeaderCommitIndex: 3, Entries: []*hraft.Log{
			{Index: 5, Term: 6, Type: hraft.LogCommand, Data: []byte("five")}, {Index: 6, Term: 7, Type: hraft.LogNoop},
			{Index: 7, Term: 7, Type: hraft.LogConfiguration, Data: bytes.Repeat([]byte{7}, bufferBytes+1)},
		},
	},
	&hraft.RequestVoteRequest{RPCHeader: header("1.1"), Term: 7, LastLogIndex: 5, LastLogTerm: 4, LeadershipTransfer: true},
	&hraft.RequestPreVoteRequest{RPCHeader: header("1.1"), Term: 7, LastLogIndex: 5, LastLogTerm: 4},
	&hraft.TimeoutNowRequest{RPCHeader: header("1.1")},
	&hraft.InstallSnapshotRequest{
		RPCHeader: header("1.1"), SnapshotVersion: 1, Term: 7, LastLogIndex: 5, LastLogTerm: 4, ConfigurationIndex: 2,
		Configuration: []byte("voters"), Size: 8,
	},
	&InstallRecordsRequest{InstallSnapshotRequest: &hraft.InstallSnapshotRequest{
		RPCHeader: header("1.1"), SnapshotVersion: 1, Term: 7, LastLogIndex: 5, LastLogTerm: 4, Configuration: []byte("voters"), Size: 8,
	}, LogStart: 12, Since: 1_700_000_000_000},
	&RecordsRequest{From: 3, To: 9},
	&LedRequest{Term: 7},
	&SurveyRequest{From: 3, To: 9, Snapshot: true},
	&RestRequest{RPCHeader: header("1.1"), Term: 7, Last: 5},
	&RoleRequest{Data: true},
	&SizedRecordsRequest{RecordsRequest{From: 3, To: 9}, 4096},
	&ConfirmRequest{},
	&ReadIndexRequest{},
	&ForwardRequest{Data: []byte("command")},
}

func TestRequestsArriveAsTheyWere(t *testing.T) {
	for _, request := range requests {
		t.Run(fmt.Sprintf("%T", request), func(t *testing.T) {
			m, err := EncodeRequest(1, request, snapshotReader(request, []byte("snapshot")))
			must(t, err)
			got, body, err := readMessage(m.Kind, m.bytes())
			must(t, err)
			if !reflect.DeepEqual(got, request) {
				t.Fatalf("got %+v, want %+v", got, request)
			}
			if _, ok := request.(*hraft.InstallSnapshotRequest); ok && string(body) != "snapshot" {
				t.Fatalf("got the snapshot %q", body)
			}
			if a, ok := got.(*hraft.AppendEntriesRequest); ok {
				for _, e := range a.Entries {
					if cap(e.Data) != len(e.Data) {
						t.Errorf("the payload of index %d has %d bytes and keeps %d", e.Index, len(e.Data), cap(e.Data))
					}
				}
			}
		})
	}
}

func TestAnswersArriveAsTheyWere(t *testing.T) {
	for _, response := range []any{
		&hraft.AppendEntriesResponse{Term: 7, LastLog: 5, Success: true},
		&hraft.AppendEntriesResponse{Term: 7, LastLog: 5, NoRetryBackoff: true},
		&hraft.RequestVoteResponse{Term: 7, Granted: true},
		&hraft.RequestPreVoteResponse{Term: 7, Granted: true},
		&hraft.TimeoutNowResponse{},
		&hraft.InstallSnapshotResponse{Term: 7, Success: true},
		&ConfirmResponse{Applied: 9},
		&RecordsResponse{Next: 9, Entries: []byte("entries")},
		&EntriesResponse{Next: 9, Entries: []byte("entries")},
		sampleSurvey,
		&LedResponse{Last: 9},
		&ForwardResponse{},
	} {
		got := reflect.New(reflect.TypeOf(response).Elem()).Interface()
		must(t, DecodeResponse(1, EncodeResponse(response), got))
		if !reflect.DeepEqual(got, response) {
			t.Errorf("got %+v, want %+v", got, response)
		}
	}
}

var sampleSurvey = &SurveyResponse{
	End: Position{1, 2}, After: Position{3, 4}, First: 5, Committed: 6, Applied: 7, Start: 8, Settled: 9, Leads: true, Torn: true,
	Members: []Member{{Server: "1.1", Voter: true}, {Server: "12.3"}}, Snapshot: []byte("state"), Remains: []byte("frame"),
	Next: 10, Entries: []byte("entries"),
}

func TestErrorsKeepTheirIdentity(t *testing.T) {
	for _, want := range []error{ErrNotLeader, ErrUnknownOutcome, ErrClosed, ErrRefused, ErrNoPeer} {
		err := DecodeError(1, "2.1", EncodeError(fmt.Errorf("somewhere: %w", want)))
		wantErr(t, err, want)
	}
	err := DecodeError(1, "2.1", EncodeError(&NotLeaderError{Group: 1, Leader: "3.1"}))
	if e, ok := errors.AsType[*NotLeaderError](err); !ok || *e != (NotLeaderError{Group: 1, Leader: "3.1"}) {
		t.Errorf("got %#v", err)
	}
	err = DecodeError(1, "2.1", EncodeError(errDisk))
	if err == nil || errors.Is(err, errDisk) || err.Error() != "server 2.1: disk broken" {
		t.Errorf("got %v", err)
	}
}

// ReadAppend refuses a length that does not fit the message, before it allocates memory for it.
func TestAppendsWithWrongLengths(t *testing.T) {
	m, err := EncodeRequest(1, requests[1], nil)
	must(t, err)
	b := m.bytes()
	for name, change := range map[string]func([]byte) []byte{
		"cut in the head":       func(b []byte) []byte { return b[:AppendHeadBytes-1] },
		"cut in the table":      func(b []byte) []byte { return b[:AppendHeadBytes+1] },
		"cut in a payload":      func(b []byte) []byte { return b[:len(b)-1] },
		"a byte too many":       func(b []byte) []byte { return append(b, 0) },
		"a longer entry":        func(b []byte) []byte { b[AppendHeadBytes+9+3]++; return b },
		"too many entries":      func(b []byte) []byte { b[34]++; return b },
		"no entry in the table": func(b []byte) []byte { b[32] = 0; return b },
		"one entry too few":     func(b []byte) []byte { b[32]--; return b },
	} {
		_, _, err := readMessage(KindAppend, change(bytes.Clone(b)))
		if !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// A message that is accepted encodes to the same bytes again.
func FuzzMessages(f *testing.F) {
	for _, request := range requests {
		m, err := EncodeRequest(1, request, snapshotReader(request, []byte("snapshot")))
		must(f, err)
		f.Add(m.Kind, m.bytes())
	}
	outline, _, _ := sampleOutline()
	m, err := EncodeRequest(1, outline, nil)
	must(f, err)
	f.Add(m.Kind, m.bytes())
	f.Add(KindSurvey, EncodeResponse(sampleSurvey))
	f.Add(KindError, EncodeError(&NotLeaderError{Leader: "2.1"}))
	f.Fuzz(func(t *testing.T, kind uint8, b []byte) {
		if kind == KindError {
			if err := DecodeError(1, "2.1", b); err == nil {
				t.Fatal("no error")
			}
			return
		}
		for _, response := range []any{&hraft.AppendEntriesResponse{}, &hraft.RequestVoteResponse{}, &ConfirmResponse{}, &RecordsResponse{}, &OutlineResponse{}, &SurveyResponse{}, &LedResponse{}} {
			if DecodeResponse(kind, b, response) == nil && !bytes.Equal(EncodeResponse(response), b) {
				t.Fatalf("%T changes", response)
			}
		}
		request, body, err := readMessage(kind, b)
		if err != nil {
			return
		}
		m, err := EncodeRequest(1, request, snapshotReader(request, body))
		must(t, err)
		if m.Kind != kind || !bytes.Equal(m.bytes(), b) {
			t.Fatalf("%T changes", request)
		}
	})
}
