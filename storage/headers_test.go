package storage_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// readCounter is a file system that counts the bytes that are read.
type readCounter struct {
	*crashfs.FS
	bytes int
}

type countedFile struct {
	storage.File
	fs *readCounter
}

func (c *readCounter) Open(name string) (storage.File, error) {
	f, err := c.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return countedFile{f, c}, nil
}

func (f countedFile) ReadAt(b []byte, pos int64) (int, error) {
	f.fs.bytes += len(b)
	return f.File.ReadAt(b, pos)
}

func TestHeadersOfSealedEntriesAreReadOnce(t *testing.T) {
	fs := &readCounter{FS: crashfs.New()}
	l, err := storage.Open(storage.Config{FS: fs, Dir: "log", HotBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	seal := func(term storage.Term, indexes ...storage.Index) {
		for _, i := range indexes {
			ok(l.Append([]storage.Entry{{Index: i, Term: term, Records: 1, Payload: bytes.Repeat([]byte("x"), 50<<10)}}, 0))
		}
		ok(l.Roll())
	}
	wantTerm := func(want storage.Term) {
		t.Helper()
		if h, err := l.Header(2); err != nil || h.Term != want || h.Payload != nil {
			t.Fatalf("term %d with %d bytes, want term %d: %v", h.Term, len(h.Payload), want, err)
		}
	}
	seal(1, 1, 2, 3)
	wantTerm(1)
	once := fs.bytes
	if wantTerm(1); once < 50<<10 || fs.bytes != once {
		t.Errorf("the first call has read %d bytes, and the second %d", once, fs.bytes-once)
	}

	ok(l.TruncateSuffix(2))
	seal(2, 2, 3)
	wantTerm(2)

	for _, name := range fs.Files() {
		if strings.HasSuffix(name, ".seg") {
			f, err := fs.Open(name)
			ok(err)
			size, _ := f.Size()
			for at := int64(8 << 10); at < size; at += 8 << 10 {
				_, err = f.WriteAt([]byte("y"), at)
				ok(err)
			}
			ok(f.Close())
		}
	}
	_, entryErr := l.Entry(2)
	if _, err := l.Header(2); !errors.Is(entryErr, storage.ErrCorrupt) || !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("Entry says %v, and Header then %v", entryErr, err)
	}
}
