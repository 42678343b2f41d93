//go:build !race

package storage_test

import (
	"math"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

// Each record is followed by three times its size in bookkeeping. The count survives a restart, with and without index files.
func TestBookkeepingDoesNotCountForTheSizeLimit(t *testing.T) {
	l, fsys := openMem(t, nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const frame, header = 64 + 904, 64
	for range 6 {
		put(t, l, 1, 904)
		for range 3 {
			must(l.Append([]storage.Entry{{Index: l.Bounds().Last + 1, Term: 1, Payload: make([]byte, 904)}}, 0))
		}
	}
	check := func(when string, records, segmentsRead int64) {
		t.Helper()
		read, err := l.CountBookkeeping(math.MaxInt64)
		must(err)
		if got := l.RecordBytes(); got != records*(header+frame) || (read+4095)/4096 != segmentsRead {
			t.Errorf("%s: %d bytes of records, after reading %d", when, got, read)
		}
		if got := l.RetentionPoint(4*frame, 0, 0); int64(got) != records-4 {
			t.Errorf("%s: a limit of four records deletes %d of %d", when, got, records)
		}
	}
	reopen := func() {
		must(l.Close())
		l, _ = openMem(t, func(c *storage.Config) { c.FS = fsys })
	}
	check("as written", 6, 0)
	reopen()
	check("after a restart", 6, 0)

	names, err := fsys.List("p/1")
	must(err)
	for _, name := range names {
		if strings.HasSuffix(name, ".idx") {
			must(fsys.Remove("p/1/" + name))
		}
	}
	reopen()
	check("without index files", 6, 5)
	reopen()
	check("with rebuilt index files", 6, 0)
	must(l.TruncateSuffix(19))
	check("after a truncation in a sealed segment", 5, 1)
}
