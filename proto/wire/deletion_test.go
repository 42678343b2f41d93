package wire

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// deleting returns the records of a batch as they are 10 ms after it was stored, and the size of their batch.
func deleting(t *testing.T, batch []byte) (all []string, size int) {
	t.Helper()
	open := func(batch []byte) (Batch, []byte) {
		h, err := ParseBatch(batch)
		if err != nil {
			t.Fatal(err)
		}
		raw, err := h.Raw(nil)
		if err := errors.Join(err, h.Verify()); err != nil {
			t.Fatal(err)
		}
		return h, raw
	}
	h, raw := open(batch)
	out, err := AppendDeleting(nil, &h, raw, func(r *Record) bool { return string(r.Key) != "unwanted" }, 1000, 1010)
	if err != nil {
		t.Fatal(err)
	}
	h, raw = open(out)
	it := h.Iterate(raw)
	for r := (Record{}); it.Next(&r); {
		all = append(all, fmt.Sprintf("%d %d %s %s=%s %s", r.OffsetDelta, r.Time, r.Subject, r.Key, r.Value, slices.Collect(r.Headers)))
	}
	if it.Err() != nil {
		t.Fatal(it.Err())
	}
	return all, len(out)
}

func TestAppendDeleting(t *testing.T) {
	ttl := func(ms string) []Header { return []Header{{[]byte(TTLHeader), []byte(ms)}} }
	for _, other := range []string{"a", "b"} { // with one subject, and mixed
		for _, zstd := range []bool{false, true} {
			var b Builder
			b.Reset(nil, MaxBatch)
			if err := errors.Join(
				b.Append("a", []byte("unwanted"), []byte("1"), ttl("10"), 7),
				b.Append(other, []byte("gone"), make([]byte, 5000), append(ttl("10"), Header{[]byte("Secret"), nil}), 5),
				b.Append("a", []byte("young"), []byte("3"), ttl("11"), 9),
			); err != nil {
				t.Fatal(err)
			}
			want := []string{"1 5 " + other + " gone= [{Tidewire-Deleted }]", "2 9 a young=3 [{Tidewire-TTL 11}]"}
			if got, _ := deleting(t, b.Finish(0, zstd)); !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}

	var b Builder
	b.Reset(nil, MaxBatch)
	for b.Append("a", nil, nil, ttl("1"), 0) == nil {
	}
	if _, size := deleting(t, b.Finish(0, false)); size > MaxFilteredBatch {
		t.Errorf("the deletions of the smallest records take %d bytes", size)
	}
}
