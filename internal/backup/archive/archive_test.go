//go:build !race

package archive

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// batch encodes records with these values.
func batch(t testing.TB, values ...string) []byte {
	t.Helper()
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	b.AllowLarge()
	for _, v := range values {
		if err := b.Append("orders", nil, []byte(v), nil, 1767225600000); err != nil {
			t.Fatal(err)
		}
	}
	return b.Finish(0, false)
}

func run(t testing.TB, base, ms uint64, values ...string) wire.Run {
	return wire.Run{Base: base, Epoch: 7, Time: ms, Batches: batch(t, values...)}
}

func write(t testing.TB, first, end uint64, runs ...wire.Run) ([]byte, Summary) {
	t.Helper()
	var out bytes.Buffer
	w := NewWriter(&out, first)
	for _, r := range runs {
		if err := w.Add(&r); err != nil {
			t.Fatal(err)
		}
	}
	sum, err := w.Finish(end)
	if err != nil {
		t.Fatal(err)
	}
	if sum.Bytes != int64(out.Len()) {
		t.Fatalf("summary of %d bytes for %d", sum.Bytes, out.Len())
	}
	return out.Bytes(), sum
}

func read(b []byte, from uint64) (runs []wire.Run, err error) {
	a, err := Open(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		return nil, err
	}
	for r, err := range a.Runs(from) {
		if err != nil {
			return runs, err
		}
		r.Batches = slices.Clone(r.Batches)
		runs = append(runs, r)
	}
	return runs, nil
}

func equal(a, b wire.Run) bool {
	return a.Base == b.Base && a.Epoch == b.Epoch && a.Time == b.Time && bytes.Equal(a.Batches, b.Batches)
}

// TestArchive writes archives of many blocks with gaps, and reads them from each offset and time.
func TestArchive(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var runs []wire.Run
	next, ms := uint64(1000), uint64(50)
	for range 40 {
		next += rng.Uint64N(3) * rng.Uint64N(100)
		ms += rng.Uint64N(2) * 5
		values := make([]string, 1+rng.IntN(3))
		for i := range values {
			values[i] = strings.Repeat("x", 40<<10)
		}
		runs = append(runs, run(t, next, ms, values...))
		next += uint64(len(values))
	}
	b, sum := write(t, 990, next+10, runs...)
	a, err := Open(bytes.NewReader(b), int64(len(b)))
	if err != nil || a.Summary() != sum || len(a.index) < 5 {
		t.Fatalf("%v, %+v is not %+v, %d blocks", err, a.Summary(), sum, len(a.index))
	}
	for from := uint64(980); from <= next+10; from += 7 {
		want := runs[slices.IndexFunc(append(runs, wire.Run{Base: 1 << 62}), func(r wire.Run) bool { end, _, _ := span(&r); return end > from || r.Base > from }):]
		got, err := read(b, from)
		if err != nil || !slices.EqualFunc(got, want, equal) {
			t.Fatalf("from %d: %d runs, want %d: %v", from, len(got), len(want), err)
		}
	}
	for at := uint64(40); at < ms+10; at++ {
		want := sum.End
		if i := slices.IndexFunc(runs, func(r wire.Run) bool { return r.Time >= at }); i >= 0 {
			want = runs[i].Base
		}
		if got, err := a.FindTime(at); err != nil || got != want {
			t.Fatalf("time %d is at %d, want %d: %v", at, got, want, err)
		}
	}
}

func TestEmpty(t *testing.T) {
	b, _ := write(t, 5, 9)
	if runs, err := read(b, 0); err != nil || len(runs) != 0 {
		t.Fatal(runs, err)
	}
}

func TestRefused(t *testing.T) {
	good := run(t, 10, 100, "a", "b")
	bad := run(t, 10, 100, "a")
	bad.Batches[len(bad.Batches)-1] ^= 1
	for name, c := range map[string]struct {
		run  wire.Run
		want error
	}{
		"offset": {run(t, 11, 100, "a"), ErrOrder}, "time": {run(t, 12, 99, "a"), ErrOrder}, "empty": {wire.Run{Base: 12, Time: 100}, ErrOrder}, "crc": {bad, wire.ErrChecksum},
	} {
		w := NewWriter(new(bytes.Buffer), 0)
		if err := w.Add(&good); err != nil {
			t.Fatal(err)
		}
		if err := w.Add(&c.run); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestDamage changes and removes each byte of an archive. Every change is found.
func TestDamage(t *testing.T) {
	b, _ := write(t, 0, 20, run(t, 0, 1, "a", "b"), run(t, 10, 2, "c"))
	for i := range b {
		c := slices.Clone(b)
		c[i] ^= 0x10
		if _, err := read(c, 0); !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrVersion) {
			t.Errorf("byte %d: %v", i, err)
		}
		if _, err := read(b[:i], 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("the first %d bytes: %v", i, err)
		}
	}
}

// TestGolden compares an archive with its bytes in testdata, so that the format never changes by accident.
func TestGolden(t *testing.T) {
	b, _ := write(t, 3, 9, run(t, 4, 1767225600000, "first", "second"), run(t, 7, 1767225600005, "third"))
	want, err := os.ReadFile("testdata/archive.hex")
	if err != nil {
		t.Fatal(err)
	}
	if got := hex.Dump(b); got != string(want) {
		t.Errorf("the format has changed:\n%s", got)
	}
}

func FuzzOpen(f *testing.F) {
	b, _ := write(f, 0, 20, run(f, 0, 1, "a", "b"), run(f, 10, 2, "c"))
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		runs, err := read(b, 0)
		if err != nil {
			return
		}
		a, _ := Open(bytes.NewReader(b), int64(len(b)))
		again, _ := write(t, a.Summary().First, a.Summary().End, runs...)
		if got, err := read(again, 0); err != nil || !slices.EqualFunc(got, runs, equal) {
			t.Fatal(fmt.Errorf("what was read is not what is written again: %w", err))
		}
	})
}

// Only an archive with a large batch has the version that older builds refuse.
func TestLargeBatch(t *testing.T) {
	runs := []wire.Run{run(t, 0, 10, "a"), run(t, 1, 20, strings.Repeat("x", wire.MaxRecord)), run(t, 2, 30, "b")}
	for count, want := range map[int]byte{1: 1, 3: 2} {
		b, sum := write(t, 0, 3, runs[:count]...)
		if got, err := read(b, 0); err != nil || !slices.EqualFunc(got, runs[:count], equal) {
			t.Fatalf("%d of %d runs, %v", len(got), count, err)
		}
		a, _ := Open(bytes.NewReader(b), int64(len(b)))
		if got := b[len(b)-8]; got != want || sum.Large != (want == 2) || a.Summary() != sum || len(a.index) != count {
			t.Errorf("%d runs have version %d, %d blocks and %+v", count, got, len(a.index), a.Summary())
		}
	}

	b, _ := write(t, 0, 3, runs...)
	b[len(b)/2]++ // FindTime fails if it reads the large block
	a, _ := Open(bytes.NewReader(b), int64(len(b)))
	for ms, want := range map[uint64]uint64{15: 1, 20: 1, 25: 2} {
		if got, err := a.FindTime(ms); got != want || err != nil {
			t.Errorf("time %d is at offset %d, want %d: %v", ms, got, want, err)
		}
	}
	b[len(b)-8] = 1
	if _, err := Open(bytes.NewReader(b), int64(len(b))); !errors.Is(err, ErrCorrupt) {
		t.Errorf("version 1 with a large block: %v", err)
	}
}
