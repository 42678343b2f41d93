package disk

import (
	"bytes"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

var twoCommits = []Commit{{1, 2, 3, 4, 5, 6}, {7, 8, 9, 10, 11, 12}}

func TestCorruptCommitIsIgnored(t *testing.T) {
	for i := range commitBytes {
		b := encodeCommits(twoCommits)
		if b[i] ^= 1; !slices.Equal(decodeCommits(b), twoCommits[1:]) {
			t.Errorf("byte %d: got %v", i, decodeCommits(b))
		}
	}
}

// An older build does not keep the note current.
func TestRollbackDropsTheCommits(t *testing.T) {
	d := &Dir{Fs: crashfs.New()}
	restart := func(err error) []Commit {
		if err == nil {
			_, err = d.CountStart("run")
		}
		if err != nil {
			t.Fatal(err)
		}
		return d.ReadCommits()
	}
	restart(nil)
	if got := restart(d.WriteCommits(twoCommits, false)); !slices.Equal(got, twoCommits) {
		t.Errorf("after a restart: %v", got)
	}
	if got := restart(d.Replace(StartsFile, []byte("00000000000000000004\n"))); got != nil {
		t.Errorf("after a start of an older build: %v", got)
	}
}

func FuzzCommits(f *testing.F) {
	f.Add(encodeCommits(twoCommits))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, c := range decodeCommits(b) {
			if !bytes.Contains(b, encodeCommits([]Commit{c})) {
				t.Errorf("%v is not in the file", c)
			}
		}
	})
}
