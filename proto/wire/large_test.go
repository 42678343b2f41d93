package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

func largeBatch(t *testing.T, key, value []byte, headers ...Header) Batch {
	t.Helper()
	var b Builder
	b.Reset(nil, MaxBatch)
	b.AllowLarge()
	if err := b.Append("a", key, value, headers, 1); err != nil {
		t.Fatal(err)
	}
	if err := b.Append("a", nil, nil, nil, 1); err != ErrFull {
		t.Fatalf("a second record: %v", err)
	}
	h, err := ParsePublish(b.Finish(7, true))
	if err != nil || !h.Large() || h.Compressed() || h.Verify() != nil || h.Check(h.records) != nil {
		t.Fatalf("got %v, large %t, compressed %t", err, h.Large(), h.Compressed())
	}
	if want := SizeOf("a", key, value, headers).Batch; len(h.Bytes) != want {
		t.Errorf("the batch has %d bytes, and SizeOf says %d", len(h.Bytes), want)
	}
	return h
}

func TestLargeBatchLimits(t *testing.T) {
	value := make([]byte, MaxRecord+1)
	largeBatch(t, nil, value[:MaxBatch])
	largeBatch(t, value[:MaxBatch-100], value[:MaxRecord])
	var b Builder
	for _, tc := range []struct {
		name       string
		allowed    bool
		key, value []byte
	}{
		{"without AllowLarge", false, nil, value[:MaxBatch]},
		{"value", true, nil, value},
		{"key", true, value[:MaxBatch], nil},
	} {
		if b.Reset(nil, MaxRecord); tc.allowed {
			b.AllowLarge()
		}
		if err := b.Append("a", tc.key, tc.value, nil, 0); !errors.As(err, new(*TooLargeError)) {
			t.Errorf("%s: got %v", tc.name, err)
		}
	}
}

func TestLargeBatchesThatNoBuilderMakes(t *testing.T) {
	value := make([]byte, 2<<20)
	for name, change := range map[string]func(b []byte){
		"two records": func(b []byte) { b[10] = 2 },
		"compressed":  func(b []byte) { b[9] |= byte(AttrZstd) },
		"large key": func(b []byte) { // the key takes all but the last bytes of the value
			_, n := binary.Uvarint(b[batchFixed+1:])
			binary.PutUvarint(b[batchFixed+1+n+1:], uint64(len(value)-10))
		},
	} {
		b := largeBatch(t, nil, value).Bytes
		change(b)
		h, err := ParseBatch(b)
		if err == nil {
			err = h.Check(h.records)
		}
		if !errors.As(err, new(*TooLargeError)) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// A large batch exceeds any frame limit, and its tombstone must fit into an ordinary batch.
func TestSelectorTakesALargeBatch(t *testing.T) {
	h := largeBatch(t, []byte("k"), make([]byte, 2<<20), Header{[]byte(TTLHeader), []byte("1000")})
	for _, tc := range []struct {
		now   int64
		large bool
	}{{0, true}, {500, true}, {5000, false}} {
		s := Selector{From: 9, To: 10, Limit: DefaultFrameLimit, Now: tc.now, Deleting: true}
		runs, end, err := s.AppendRun(nil, Run{Base: 9, Time: 1, Batches: h.Bytes})
		at, large := FirstLarge(runs)
		if err != nil || end != 10 || s.Records != 1 || large != tc.large || large && (at != 9 || !bytes.HasSuffix(runs, h.Bytes)) {
			t.Errorf("at %d: got %d bytes up to %d, large %t at %d, %v", tc.now, len(runs), end, large, at, err)
		}
	}
}

func TestRecordLimit(t *testing.T) {
	for _, tc := range []struct {
		limit RecordLimit
		size  Size
		says  string
	}{
		{0, Size{MaxBatch - 50, MaxBatch}, ""},
		{0, Size{MaxBatch - 10, MaxBatch + 30}, "1048606 bytes with its subject and framing"},
		{MaxBatch, Size{MaxBatch, MaxBatch + 40}, "framing"},
		{MaxBatch + 1, Size{MaxBatch + 1, MaxBatch + 41}, ""},
		{100, Size{100, 150}, ""},
		{100, Size{101, 150}, `max_record_bytes of stream "a" is 100: raise it`},
		{MaxRecord, Size{MaxRecord, MaxRecord + 40}, ""},
		{MaxRecord, Size{MaxRecord + 1, MaxRecord + 41}, "publish a reference"},
	} {
		err := tc.limit.Check("a", tc.size)
		e, refused := errors.AsType[*Error](err)
		if refused != (tc.says != "") || refused && (e.Code != CodeTooLarge || e.Value != uint64(tc.limit.Bytes()) || !strings.Contains(e.Message, tc.says)) {
			t.Errorf("%d, %+v: got %v, want %q", tc.limit, tc.size, err, tc.says)
		}
	}
}
