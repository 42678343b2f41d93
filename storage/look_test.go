package storage_test

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// Records are removed from the segment that is being written, while a reader holds its file. When the reader has left, no file has them.
func TestSealedRecordsAreErased(t *testing.T) {
	fsys := crashfs.New()
	pool, err := storage.NewIdlePool(fsys, "pool", 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	l, err := storage.Open(storage.Config{FS: fsys, Dir: "p/1", Partition: 1, SegmentBytes: 64 << 10, HotBytes: -1, Pool: pool})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	add := func(i storage.Index, term storage.Term, payload []byte) {
		t.Helper()
		if err := l.Append([]storage.Entry{{Index: i, Term: term, Records: 1, Payload: payload}}, i-1); err != nil {
			t.Fatal(err)
		}
	}
	other := []byte("something else")
	add(1, 1, other)
	add(2, 1, secret)
	if err := l.TruncateSuffix(2); err != nil { // Raft had a conflict; the bytes stay in the file, which nobody writes again
		t.Fatal(err)
	}
	add(2, 2, other)
	add(3, 2, secret)
	add(4, 2, other)
	reader := l.Reader(1)
	if _, err := reader.Next(4, 1); err != nil || !reader.Holds() {
		t.Fatal(err)
	}
	last, err := l.SealBelow(4)
	if err != nil || last != 4 {
		t.Fatalf("the last entry is %d, %v", last, err)
	}
	if again, err := l.SealBelow(4); err != nil || again != 4 {
		t.Errorf("the second time it is %d, %v", again, err)
	}
	if err := errors.Join(l.SaveSnapshot(storage.Snapshot{Index: 4, Term: 2, Offset: 4}), l.Settle(4)); err != nil {
		t.Fatal(err)
	}
	for _, s := range l.Settled() {
		var seen []storage.Offset
		if err := l.Look(s.ID, func(e storage.Entry) error { seen = append(seen, e.Base); return nil }); err != nil || len(seen) != int(s.End-s.Base) {
			t.Errorf("a segment with offsets %d to %d has %d, %v", s.Base, s.End, seen, err)
		}
		if s.Base == 0 {
			continue
		}
		err := l.Rewrite([]storage.SettledSegment{s}, storage.Rewriting{Entry: func(e storage.Entry, keep func(storage.Entry) error) error {
			if string(e.Payload) == string(secret) {
				return nil
			}
			return keep(e)
		}})
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Look(s.ID, nil); !errors.Is(err, storage.ErrNotFound) {
			t.Errorf("a segment that is gone: %v", err)
		}
	}
	if l.Leaving() != 1 {
		t.Errorf("%d files are leaving, but the reader holds one", l.Leaving())
	}
	reader.Close()
	if l.Leaving() != 0 {
		t.Errorf("%d files are leaving after the reader has", l.Leaving())
	}
	if err := pool.Erase(); err != nil {
		t.Fatal(err)
	}
	if left := filesWithSecret(fsys); len(left) > 0 {
		t.Errorf("the records can still be read in %v", left)
	}
}
