package raft

import (
	"bytes"
	"crypto/sha256"
	"reflect"
	"slices"
	"testing"

	hraft "github.com/hashicorp/raft"
)

// sampleOutline returns an outline of three entries, its batches, and the append that it stands for.
func sampleOutline() (o *outlineRequest, batches []byte, whole *hraft.AppendEntriesRequest) {
	head := string(bytes.Repeat([]byte{'h'}, entryHeaderBytes))
	request := func(first, last string) *hraft.AppendEntriesRequest {
		return &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, LeaderCommitIndex: 90, Entries: []*hraft.Log{
			{Index: 5, Term: 6, Type: hraft.LogCommand, Data: []byte(first)},
			{Index: 6, Term: 7, Type: hraft.LogNoop},
			{Index: 7, Term: 7, Type: hraft.LogCommand, Data: []byte(last)},
		}}
	}
	batches = []byte("onethree")
	o = &outlineRequest{from: 10, to: 14, sum: sha256.Sum256(batches), cuts: []uint32{3, 0, 5}, rest: request(head+"descriptors", head)}
	return o, batches, request(head+"one"+"descriptors", head+"three")
}

func TestOutlineIsFilledOnlyWithItsBatches(t *testing.T) {
	o, batches, whole := sampleOutline()
	got, err := o.fill(batches)
	must(t, err)
	if !reflect.DeepEqual(got, whole) {
		t.Errorf("got %+v, want %+v", got, whole)
	}
	for _, other := range []string{"", "onethre", "onethreE", "onethree!", "threeone"} {
		_, err := o.fill([]byte(other))
		wantErr(t, err, ErrSeedDiffers)
	}
}

func TestOutlineMessages(t *testing.T) {
	encode := func(o *outlineRequest) []byte {
		m, err := encodeRequest(1, o, nil)
		must(t, err)
		return m.bytes()
	}
	o, _, _ := sampleOutline()
	b := encode(o)
	got, _, err := readMessage(kindOutline, b)
	must(t, err)
	if !reflect.DeepEqual(got, o) {
		t.Errorf("got %+v, want %+v", got, o)
	}
	for size := range len(b) {
		_, _, err := readMessage(kindOutline, b[:size])
		wantErr(t, err, ErrFormat)
	}
	for _, cuts := range [][]uint32{{3, 0}, {3, 0, 5, 0}, {3, 1, 5}, {1<<32 - 1, 0, 1<<32 - 1}} {
		bad := *o
		bad.cuts = cuts
		_, _, err := readMessage(kindOutline, encode(&bad))
		wantErr(t, err, ErrFormat)
	}

	for _, want := range []outlineResponse{{resume: SeedEnd}, {appended: hraft.AppendEntriesResponse{Term: 7, LastLog: 9, Success: true}}} {
		var got outlineResponse
		b := encodeResponse(&want)
		must(t, decodeResponse(kindOutline, b, &got))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		for size := range len(b) {
			wantErr(t, decodeResponse(kindOutline, slices.Clone(b[:size]), &got), ErrFormat)
		}
	}
}
