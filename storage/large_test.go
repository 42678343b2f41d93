package storage

import (
	"errors"
	"testing"
)

// A limited reader gets every entry in order, from memory and from the disk, and never one above its limit.
func TestReaderStopsAtLargeEntries(t *testing.T) {
	sizes := []int{10, 5000, 10, 10, 9000, 7000, 10}
	for _, hot := range []int64{1 << 20, -1} {
		fsys, err := OSFS(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		l, err := Open(Config{FS: fsys, Dir: "log", HotBytes: hot})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		for i, size := range sizes {
			if err := l.Append([]Entry{{Index: Index(i + 1), Term: 1, Records: 1, Payload: make([]byte, size)}}, 0); err != nil {
				t.Fatal(err)
			}
		}
		r := l.Reader(0)
		defer r.Close()
		for at, size := range sizes {
			var limit int
			for _, read := range []func() error{
				func() error { return l.EntryAt(Offset(at), limit, func(Entry) error { return nil }) },
				func() error {
					r.Largest = limit
					got, err := r.Next(Offset(len(sizes)), 1)
					if err == nil && (len(got) != 1 || got[0].Base != Offset(at)) {
						t.Fatalf("at offset %d: got %d entries", at, len(got))
					}
					return err
				},
			} {
				limit = 100
				if err := read(); size > limit {
					if large, is := errors.AsType[*LargeError](err); !is || large.Bytes != size || r.Position() != Offset(at) {
						t.Fatalf("hot %d, offset %d: got %v, and the reader is at %d", hot, at, err, r.Position())
					}
					limit = size
					if err := read(); err != nil {
						t.Fatal(err)
					}
				} else if err != nil {
					t.Fatalf("hot %d, offset %d: %v", hot, at, err)
				}
			}
		}
	}
}

func TestLargeEntriesUseHalfOfTheHotMemory(t *testing.T) {
	const size = 3 << 20
	fsys, err := OSFS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	memory := NewMemory(5 * size)
	l, err := Open(Config{FS: fsys, Dir: "log", HotBytes: 1 << 20, Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for i, want := range []int64{1, 2, 2} {
		if err := l.Append([]Entry{{Index: Index(i + 1), Term: 1, Records: 1, Payload: make([]byte, size)}}, 0); err != nil {
			t.Fatal(err)
		}
		if got := memory.Used() / size; got != want {
			t.Errorf("after %d entries, %d are in memory, want %d", i+1, got, want)
		}
	}
}
