package storage_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

const firstSegment = "log/00000000000000000001.seg"

func letterEntry(i storage.Index) storage.Entry {
	return storage.Entry{Index: i, Term: 1, Records: 10, Payload: bytes.Repeat([]byte{'a' + byte(i-1)}, 2000)}
}

func openLetters(t testing.TB, fsys *crashfs.FS, cfg storage.Config) *storage.Log {
	t.Helper()
	cfg.FS, cfg.Dir = fsys, "log"
	l, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// crashedLetters returns the disk after a write of entry "a" and one of "b" and "c". harm gets the payload of a letter.
func crashedLetters(t testing.TB, checkpoint bool, letter byte, harm func([]byte)) *crashfs.FS {
	t.Helper()
	fsys := crashfs.New()
	l := openLetters(t, fsys, storage.Config{})
	err := errors.Join(l.Append([]storage.Entry{letterEntry(1)}, 0), l.Append([]storage.Entry{letterEntry(2), letterEntry(3)}, 1))
	if checkpoint {
		err = errors.Join(err, l.Checkpoint())
	}
	if err != nil {
		t.Fatal(err)
	}
	fsys = fsys.Image(0)
	b := fsys.ReadFile(firstSegment)
	harm(b[bytes.Index(b, bytes.Repeat([]byte{letter}, 2000)):][:2000])
	fsys.WriteFile(firstSegment, b)
	return fsys
}

func TestLastWriteTornOrCorrupt(t *testing.T) {
	flip, tear, short := func(b []byte) { b[9] ^= 1 }, func(b []byte) { clear(b[100:1200]) }, func(b []byte) { clear(b[1970:]) }
	for name, c := range map[string]struct {
		letter               byte
		harm                 func([]byte)
		keepTorn, checkpoint bool
		end                  storage.Offset
		damaged, torn        bool
	}{
		"last entry corrupt":      {letter: 'c', harm: flip, end: 30, damaged: true},
		"first entry corrupt":     {letter: 'b', harm: flip, end: 30, damaged: true},
		"last entry torn":         {letter: 'c', harm: tear, end: 20, torn: true},
		"short write":             {letter: 'c', harm: short, end: 20, torn: true},
		"first entry torn":        {letter: 'b', harm: tear, end: 10, torn: true},
		"torn, with replicas":     {letter: 'b', harm: tear, keepTorn: true, end: 30, damaged: true, torn: true},
		"zeroed after checkpoint": {letter: 'c', harm: tear, checkpoint: true, end: 30, damaged: true},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, torn := crashedLetters(t, c.checkpoint, c.letter, c.harm), false
			l := openLetters(t, fsys, storage.Config{KeepCorrupt: true, KeepTorn: c.keepTorn, Torn: func() error { torn = true; return nil }})
			if end, damaged := l.Bounds().End, len(l.Recovered().Damaged) > 0; end != c.end || damaged != c.damaged || torn != c.torn {
				t.Fatalf("end %d, damaged %v, torn %v", end, damaged, torn)
			}
			next := l.Bounds().Last + 1
			if err := l.Append([]storage.Entry{letterEntry(next)}, 1); err != nil {
				t.Fatal(err)
			}
			if e, err := openLetters(t, fsys.Image(0), storage.Config{}).Entry(next); err != nil || e.Base != c.end {
				t.Errorf("after another crash, the next entry is at offset %d: %v", e.Base, err)
			}
		})
	}
}

func TestTornTailStaysUntilItIsNoted(t *testing.T) {
	fsys, failure := crashedLetters(t, false, 'c', func(b []byte) { clear(b) }), errors.New("no space")
	if _, err := storage.Open(storage.Config{FS: fsys, Dir: "log", Torn: func() error { return failure }}); !errors.Is(err, failure) {
		t.Fatalf("got %v", err)
	}
	if !openLetters(t, fsys, storage.Config{}).Recovered().CutNonZero {
		t.Error("the next Open finds no torn tail")
	}
}

func TestAppendLost(t *testing.T) {
	fsys := crashfs.New()
	l := openLetters(t, fsys, storage.Config{})
	lost := storage.Entry{Index: 3, Term: 1, Base: 25}
	if err := errors.Join(l.Append([]storage.Entry{letterEntry(1)}, 0), l.AppendLost(lost, 3)); err != nil {
		t.Fatal(err)
	}
	for _, l := range []*storage.Log{l, openLetters(t, fsys.Image(0), storage.Config{})} {
		if err := l.AppendLost(lost, 3); !errors.Is(err, storage.ErrSequence) {
			t.Errorf("the same entries again: %v", err)
		}
		if err := l.Append([]storage.Entry{letterEntry(4)}, 3); err != nil {
			t.Fatal(err)
		}
		_, err := l.FindOffset(12)
		if c, ok := errors.AsType[*storage.CorruptError](err); !ok || c.Start != 10 || c.End != 25 || c.FirstIndex != 2 || c.EndIndex != 4 {
			t.Errorf("a lost offset: %v", err)
		}
		if i, err := l.FindOffset(25); i != 4 || err != nil {
			t.Errorf("offset 25 is in entry %d: %v", i, err)
		}
	}
}

// remainsOfA returns what is left of entry "a" after the bytes [from, to) of its payload were zeroed.
func remainsOfA(t testing.TB, from, to int) storage.Remains {
	return openLetters(t, crashedLetters(t, false, 'a', func(b []byte) { clear(b[from:to]) }), storage.Config{}).Remains(1)
}

func TestSplice(t *testing.T) {
	own := remainsOfA(t, 100, 600)
	if e, ok := own.Splice([]storage.Remains{remainsOfA(t, 900, 901)}); !ok || !bytes.Equal(e.Payload, letterEntry(1).Payload) || e.Records != 10 {
		t.Errorf("copies that are corrupt in different places: %v, %d records", ok, e.Records)
	}
	if _, ok := own.Splice([]storage.Remains{remainsOfA(t, 599, 700), nil}); ok {
		t.Error("a byte that no copy has was restored")
	}
}

func TestRemainsWithACorruptHeader(t *testing.T) {
	const header = 64 // of the segment, and of a frame
	other := letterEntry(1)
	other.Term = 2
	for at := range header {
		fsys := crashedLetters(t, false, 'a', func([]byte) {})
		b := fsys.ReadFile(firstSegment)
		b[header+at] ^= 4
		fsys.WriteFile(firstSegment, b)
		if r := openLetters(t, fsys, storage.Config{}).Remains(1); !r.Resembles(letterEntry(1)) || r.Resembles(other) {
			t.Errorf("byte %d: resembles its entry: %v; another: %v", at, r.Resembles(letterEntry(1)), r.Resembles(other))
		}
	}
}

func FuzzSplice(f *testing.F) {
	f.Add([]byte(remainsOfA(f, 1, 2)), []byte(remainsOfA(f, 8, 9)))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		if e, ok := storage.Remains(a).Splice([]storage.Remains{b}); ok && !bytes.Equal(e.Payload, letterEntry(1).Payload) {
			t.Errorf("a wrong payload of %d bytes", len(e.Payload))
		}
	})
}
