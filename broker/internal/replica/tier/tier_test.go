package tier

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/storage"
)

func apply(t *testing.T, s *State, commands ...[]byte) *State {
	t.Helper()
	for _, c := range commands {
		next, err := s.Apply(c)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

func TestState(t *testing.T) {
	a, b, c := Chunk{First: 10, End: 20, Mark: 1, Bytes: 5}, Chunk{First: 20, End: 35, Mark: 2, Bytes: 6}, Chunk{First: 35, End: 36, Mark: 3}
	s := apply(t, new(State), Add(a), Add(b), Add(c))
	if len(s.Chunks) != 3 || s.End != 36 || s.Bytes() != 11 {
		t.Fatalf("%+v", s)
	}
	for at, want := range map[int]*Chunk{0: nil, 9: nil, 10: &a, 19: &a, 20: &b, 35: &c, 36: nil} {
		if got := s.Find(storage.Offset(at)); (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("Find(%d) = %+v, want %+v", at, got, want)
		}
	}
	// A leader that was replaced meanwhile adds the same records again, or others after a gap. That changes nothing.
	for _, late := range []Chunk{a, {First: 20, End: 40}, {First: 40, End: 50}, {First: 36, End: 36}} {
		if next := apply(t, s, Add(late)); !reflect.DeepEqual(next.Chunks, s.Chunks) || next.End != s.End {
			t.Errorf("after %+v: %+v", late, next)
		}
	}
	s = apply(t, s, Delete(34))
	if first := s.Chunks[0]; first != b || len(s.Deleted) != 1 || s.Deleted[0] != a {
		t.Fatalf("%+v", s)
	}
	read, err := Restore(s.Snapshot())
	if err != nil || !reflect.DeepEqual(read, s) {
		t.Fatalf("%+v, %v, want %+v", read, err, s)
	}
	s = apply(t, s, Removed(20), Delete(99))
	if len(s.Chunks) != 0 || len(s.Deleted) != 2 || s.End != 36 {
		t.Fatalf("%+v", s)
	}
	if next := apply(t, s, Add(a)); len(next.Chunks) != 0 { // below what was deleted
		t.Fatalf("%+v", next)
	}
	if next := apply(t, s, Add(Chunk{First: 50, End: 60})); len(next.Chunks) != 1 {
		t.Fatalf("%+v", next)
	}
	for _, bad := range []string{"", "T", "{}", `T{"new":1}`} {
		if _, err := s.Apply([]byte(bad)); !errors.Is(err, ErrFormat) {
			t.Errorf("Apply(%q): %v", bad, err)
		}
	}
}

// When raft restarts, it begins with an old state. Readers go on with the newest.
func TestPublishedStateMovesForward(t *testing.T) {
	p := NewPartition(nil, "p/")
	old := p.Snapshot()
	for _, c := range [][]byte{Add(Chunk{First: 0, End: 10}), Add(Chunk{First: 10, End: 20})} {
		if err := p.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Restore(old); err != nil || !p.Has(15) {
		t.Fatalf("%v; offset 15 is there: %v", err, p.Has(15))
	}
	if err := p.Apply(Add(Chunk{First: 0, End: 10})); err != nil || !p.Has(15) {
		t.Fatalf("%v; offset 15 is there: %v", err, p.Has(15))
	}
	if _, _, err := p.Read(3, 10, 1); !errors.Is(err, ErrNoStore) {
		t.Fatal(err)
	}
}

// forgetful is a store that returns other bytes than it took.
type forgetful struct {
	objects.Store
	change func([]byte) []byte
}

func (f forgetful) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := f.Store.Get(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	return io.NopCloser(bytes.NewReader(f.change(b))), err
}

func TestStoreComparesWhatItHasStored(t *testing.T) {
	dir, err := objects.Open(filepath.Join(t.TempDir(), "store"))
	if err != nil {
		t.Fatal(err)
	}
	data := bytes.Repeat([]byte("0123456789"), 100_000)
	for what, change := range map[string]func([]byte) []byte{
		"shorter": func(b []byte) []byte { return b[:len(b)-1] },
		"longer":  func(b []byte) []byte { return append(b, 0) },
		"other":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"empty":   func([]byte) []byte { return nil },
	} {
		if err := Store(t.Context(), forgetful{dir, change}, "x", data); !errors.Is(err, archive.ErrCorrupt) {
			t.Errorf("%s: %v", what, err)
		}
		if _, err := dir.Get(t.Context(), "x", 0, 1); !errors.Is(err, objects.ErrNotFound) {
			t.Errorf("%s: the object is still there: %v", what, err)
		}
	}
	if err := Store(t.Context(), dir, "x", data); err != nil {
		t.Fatal(err)
	}
}
