package storage_test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// opensFS counts the files that are opened.
type opensFS struct {
	storage.FS
	opens int
}

func (c *opensFS) Open(name string) (storage.File, error) {
	c.opens++
	return c.FS.Open(name)
}

func TestCoolClosesTheSegmentThatWasRead(t *testing.T) {
	fsys := &opensFS{FS: crashfs.New()}
	l, err := storage.Open(storage.Config{FS: fsys, Dir: "log", HotBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := l.Append([]storage.Entry{{Index: 1, Term: 1, Records: 1, Payload: []byte("a")}}, 0); err != nil {
		t.Fatal(err)
	}
	if err := l.Roll(); err != nil {
		t.Fatal(err)
	}
	opensOfRead := func() int {
		before := fsys.opens
		if _, err := l.Entry(1); err != nil {
			t.Fatal(err)
		}
		return fsys.opens - before
	}
	first, second := opensOfRead(), opensOfRead()
	l.Cool()
	if third := opensOfRead(); first != 2 || second != 0 || third != 2 { // the segment and its index
		t.Errorf("the reads opened %d, %d and %d files", first, second, third)
	}
}
