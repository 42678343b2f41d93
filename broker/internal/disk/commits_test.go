package disk

import (
	"bytes"
	"slices"
	"testing"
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
