package wire

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestAppendRenamed changes the subjects of batches of all kinds, and compares everything else.
func TestAppendRenamed(t *testing.T) {
	rename := func(s []byte) string { return "copy." + string(s) }
	type found struct {
		delta            uint32
		time             int64
		subject, content string
	}
	read := func(b []byte) (all []found) {
		t.Helper()
		h, err := ParseBatch(b)
		if err == nil {
			err = h.Verify()
		}
		raw, err2 := h.Raw(nil)
		if err = errors.Join(err, err2); err == nil {
			err = h.Check(raw)
		}
		if err != nil || h.Sequence != 7 {
			t.Fatal(h.Sequence, err)
		}
		it := h.Iterate(raw)
		for r := (Record{}); it.Next(&r); {
			all = append(all, found{r.OffsetDelta, r.Time, string(r.Subject), fmt.Sprintf("%s %s %v", r.Key, r.Value, slices.Collect(r.Headers))})
		}
		return all
	}
	for _, subjects := range [][]string{{"a", "a", "a"}, {"a", "b.c", "a"}} {
		for _, zstd := range []bool{false, true} {
			for _, filtered := range []bool{false, true} {
				var b Builder
				b.Reset(nil, MaxBatch)
				for i, s := range subjects {
					if err := b.Append(s, []byte("key"), bytes.Repeat([]byte("value"), 20), []Header{{[]byte("h"), []byte("v")}}, 1000+int64(i)); err != nil {
						t.Fatal(err)
					}
				}
				in := b.Finish(7, zstd)
				h, _ := ParseBatch(in)
				if filtered {
					raw, _ := h.Raw(nil)
					in, _ = AppendFiltered(nil, &h, raw, func(r *Record) bool { return r.OffsetDelta != 1 })
					h, _ = ParseBatch(in)
				}
				out, err := AppendRenamed([]byte("before"), &h, rename)
				if err != nil {
					t.Fatal(err)
				}
				want, got := read(in), read(out[6:])
				for i := range want {
					want[i].subject = rename([]byte(want[i].subject))
				}
				if !slices.Equal(got, want) {
					t.Errorf("%v zstd %t filtered %t: %v, want %v", subjects, zstd, filtered, got, want)
				}
				if _, err := AppendRenamed(nil, &h, func([]byte) string { return strings.Repeat("x", 300) }); !errors.Is(err, ErrName) {
					t.Errorf("a subject that is too long: %v", err)
				}
			}
		}
	}
}
