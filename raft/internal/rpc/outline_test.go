package rpc

import (
	"bytes"
	"crypto/sha256"
	"math"
	"reflect"
	"slices"
	"testing"

	hraft "github.com/hashicorp/raft"
)

// sampleOutline returns an outline of three entries, its batches, and the append that it stands for.
func sampleOutline() (o *OutlineRequest, batches []byte, whole *hraft.AppendEntriesRequest) {
	head := string(bytes.Repeat([]byte{'h'}, EntryHeaderBytes))
	request := func(first, last string) *hraft.AppendEntriesRequest {
		return &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, LeaderCommitIndex: 90, Entries: []*hraft.Log{
			{Index: 5, Term: 6, Type: hraft.LogCommand, Data: []byte(first)},
			{Index: 6, Term: 7, Type: hraft.LogNoop},
			{Index: 7, Term: 7, Type: hraft.LogCommand, Data: []byte(last)},
		}}
	}
	batches = []byte("onethree")
	o = &OutlineRequest{From: 10, To: 14, Sum: sha256.Sum256(batches), Cuts: []uint32{3, 0, 5}, Rest: request(head+"descriptors", head)}
	return o, batches, request(head+"one"+"descriptors", head+"three")
}

func TestOutlineIsFilledOnlyWithItsBatches(t *testing.T) {
	o, batches, whole := sampleOutline()
	got, err := o.Fill(batches)
	must(t, err)
	if !reflect.DeepEqual(got, whole) {
		t.Errorf("got %+v, want %+v", got, whole)
	}
	for _, other := range []string{"", "onethre", "onethreE", "onethree!", "threeone"} {
		_, err := o.Fill([]byte(other))
		wantErr(t, err, ErrSeedDiffers)
	}
}

func TestOutlineMessages(t *testing.T) {
	encode := func(o *OutlineRequest) []byte {
		m, err := EncodeRequest(1, o, nil)
		must(t, err)
		return m.bytes()
	}
	o, _, _ := sampleOutline()
	b := encode(o)
	got, _, err := readMessage(KindOutline, b)
	must(t, err)
	if !reflect.DeepEqual(got, o) {
		t.Errorf("got %+v, want %+v", got, o)
	}
	for size := range len(b) {
		_, _, err := readMessage(KindOutline, b[:size])
		wantErr(t, err, ErrFormat)
	}
	for _, cuts := range [][]uint32{{3, 0}, {3, 0, 5, 0}, {3, 1, 5}, {1<<32 - 1, 0, 1<<32 - 1}} {
		bad := *o
		bad.Cuts = cuts
		_, _, err := readMessage(KindOutline, encode(&bad))
		wantErr(t, err, ErrFormat)
	}

	for _, want := range []OutlineResponse{{Resume: math.MaxUint64}, {Appended: hraft.AppendEntriesResponse{Term: 7, LastLog: 9, Success: true}}} {
		var got OutlineResponse
		b := EncodeResponse(&want)
		must(t, DecodeResponse(KindOutline, b, &got))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		for size := range len(b) {
			wantErr(t, DecodeResponse(KindOutline, slices.Clone(b[:size]), &got), ErrFormat)
		}
	}
}
