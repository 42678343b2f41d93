package disk

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/raft"
)

func TestStartsLacks(t *testing.T) {
	d := &Dir{Fs: crashfs.New()}
	err := d.Replace(StartsFile, []byte("00000000000000000004\n")) // from an older build
	var s *Starts
	for _, run := range []string{"a", "b"} {
		if err == nil {
			s, err = d.CountStart(run)
		}
		if err == nil {
			err = s.Raise()
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	for seen, want := range map[Stamp]bool{
		{}: false, {"older", 4}: false, {"a", 5}: false, {"a", 6}: false, {"b", 8}: false,
		{"older", 5}: true, {"a", 7}: true, {"other", 6}: true, {"other", 9}: true, {"b", 9}: true,
	} {
		if got := s.Lacks(seen); got != want {
			t.Errorf("Lacks(%v) = %v", seen, got)
		}
	}
}

func TestUpgradeLastsUntilARunCounts(t *testing.T) {
	d := &Dir{Fs: crashfs.New()}
	start := func(want bool, before error) *Starts {
		t.Helper()
		s, err := d.CountStart("run")
		if before != nil || err != nil || s.Upgrading() != want {
			t.Fatalf("Upgrading is not %v: %v, %v", want, before, err)
		}
		return s
	}
	start(false, nil)
	start(true, d.Replace(StartsFile, []byte("00000000000000000004\n")))
	start(false, start(true, nil).Raise())
}

func TestCorruptStampsAreNotRead(t *testing.T) {
	sealed := seal(map[raft.ServerID]Stamp{"2.1": {"run", 17}})
	for bit := range 8 * len(sealed) {
		b := slices.Clone(sealed)
		b[bit/8] ^= 1 << (bit % 8)
		if seen, ok := unseal[map[raft.ServerID]Stamp](b); ok {
			t.Errorf("bit %d: %v", bit, seen)
		}
	}
}

func FuzzHistory(f *testing.F) {
	f.Add(history{7, []Stamp{{"a", 1}, {"b", 5}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHistory(b)
		if err != nil {
			return
		}
		if again, err := decodeHistory(h.encode()); err != nil || again.count != h.count || !slices.Equal(again.runs, h.runs) {
			t.Errorf("%v became %v, %v", h, again, err)
		}
	})
}
