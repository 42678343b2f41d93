package subjectindex

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// A recovery skips very many offsets. They must cost neither memory nor time.
func TestLongGap(t *testing.T) {
	const far = 1_000_000_000_000
	x, want := New(0, 0), []uint64{3, 5000, far, far + 1, 2*far + 7}
	x.NoteDropped(true)
	for _, at := range want {
		x.Add(at, []byte("a"), 10)
	}
	if got := slices.Collect(x.In(0, x.Next)); !slices.Equal(got, want) || !slices.Equal(x.Offsets("a", x.Next), want) {
		t.Errorf("the records are %v", got)
	}
	if at, _ := x.Find(5001, nil); at != far || x.Count(far/2, nil) != 3 || x.At(far/2) != 0 || x.Size() > 1<<20 {
		t.Errorf("found %d, counted %d, with %d bytes", at, x.Count(far/2, nil), x.Size())
	}
	x.Drop(far)
	if got := x.Unstored(); !slices.Equal(got, offsets.Set{{Start: far, End: far + 1}}) {
		t.Errorf("unstored: %v", got)
	}
	x.Stored(offsets.Range{End: far + 1})
	if x.Trim(far / 2); x.Oldest() != far+1 || x.Seen != 2 || len(x.Unstored()) > 0 {
		t.Errorf("%d records from %d on are left", x.Seen, x.Oldest())
	}
}
