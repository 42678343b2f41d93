//go:build !race

package forecast

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

var began = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// record adds the rates of a time, as a node does.
func record(t *testing.T, s *Store, from, to time.Time, rate func(time.Time) map[string]float64) {
	t.Helper()
	for at := from.Add(Step); !at.After(to); at = at.Add(Step) {
		if err := s.Add(at, rate(at)); err != nil {
			t.Fatal(err)
		}
		if at.Unix()%86400 == 0 || at.Equal(to) {
			if err := s.Save(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func rootOf(t testing.TB, dir string) *os.Root {
	t.Helper()
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = root.Close() })
	return root
}

func open(t *testing.T, dir string, now time.Time) *Store {
	t.Helper()
	s, err := Open(rootOf(t, dir), ".", 4, now)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func wave(at time.Time) float64 { return 5000 + 4000*math.Sin(float64(at.Unix())/86400*2*math.Pi) }

// A store that is opened again has the same history, with its gaps, and costs a few KB for each series.
func TestStore(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, began)
	both := func(at time.Time) map[string]float64 {
		return map[string]float64{"wave": wave(at), "idle": 0, "flat": 1234}
	}
	stop, start := began.Add(10*24*time.Hour+time.Hour), began.Add(11*24*time.Hour)
	end := began.Add(60*24*time.Hour + 7*time.Hour)
	record(t, s, began, stop, both)
	s = open(t, dir, start)
	record(t, s, start, end, both)
	before := s.History("wave", end)
	s = open(t, dir, end)
	after := s.History("wave", end)
	if len(before) != int(Keep/Slot) || len(before) != len(after) {
		t.Fatalf("%d half hours, then %d", len(before), len(after))
	}
	missing := 0
	for i, v := range before {
		if v != v {
			missing++
		}
		if (v != v) != (after[i] != after[i]) || math.Abs(v-after[i]) > .015*v {
			t.Fatalf("half hour %d: %v, then %v", i, v, after[i])
		}
	}
	if missing != 46 {
		t.Errorf("%d half hours are not known", missing)
	}
	if flat := s.History("flat", end); math.Abs(flat[100]-1234) > .01 {
		t.Errorf("flat %v", flat[100])
	}
	size := int64(0)
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		info, _ := f.Info()
		size += info.Size()
	}
	if len(files) > 57 || size > 57*400 {
		t.Errorf("%d files with %d bytes", len(files), size)
	}
}

// A damaged file costs one day. A file of a later version is left as it is, under another name.
func TestDamage(t *testing.T) {
	dir := t.TempDir()
	end := began.Add(72 * time.Hour)
	record(t, open(t, dir, began), began, end, func(at time.Time) map[string]float64 { return map[string]float64{"wave": wave(at)} })
	name := filepath.Join(dir, "2026-03-02.rates")
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Open(rootOf(t, dir), ".", 4, end)
	if err == nil || !strings.Contains(err.Error(), "2026-03-02.rates is set aside: the file is corrupt") {
		t.Errorf("opened with %v", err)
	}
	if y := s.History("wave", end); len(y) != 3*day || !math.IsNaN(y[day]) || math.IsNaN(y[2*day]) {
		t.Errorf("%d half hours", len(y))
	}
	if _, err := os.Stat(name + asideSuffix); err != nil {
		t.Error(err)
	}
	open(t, dir, end) // without an error
}

// A clock that jumps for a while costs only that while.
func TestClock(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, time.Unix(0, 0)) // the machine has no time yet
	rates := func(at time.Time) map[string]float64 { return map[string]float64{"a": 7} }
	record(t, s, time.Unix(0, 0), time.Unix(3600, 0), rates)
	now := began.Add(48 * time.Hour)
	record(t, s, began, now, rates)
	record(t, s, now.AddDate(1, 0, 0), now.AddDate(1, 0, 0).Add(time.Hour), rates)
	record(t, s, now, now.Add(time.Hour), rates)
	if y := s.History("a", now.Add(time.Hour)); len(y) != 2*day+2 || slices.ContainsFunc(y, math.IsNaN) {
		t.Errorf("%d half hours: %v", len(y), y)
	}
	record(t, s, now.Add(-time.Hour), now.Add(-30*time.Minute), rates)
	if y := s.History("a", now); !math.IsNaN(y[len(y)-1]) {
		t.Error("the future is known")
	}
}

// The store keeps the series with the highest rates.
func TestMost(t *testing.T) {
	s := open(t, t.TempDir(), began)
	record(t, s, began, began.Add(24*time.Hour), func(at time.Time) map[string]float64 {
		return map[string]float64{"a": 1, "b": 200, "c": 300, "d": 400, "e": 500}
	})
	if names := s.Names(); !slices.Equal(names, []string{"b", "c", "d", "e"}) {
		t.Errorf("it has %v", names)
	}
}

func FuzzDecode(f *testing.F) {
	s, _ := Open(rootOf(f, f.TempDir()), ".", 4, began)
	_ = s.Add(began.Add(time.Hour), map[string]float64{"a": 3, "b": 0})
	f.Add(s.encodeLocked())
	f.Fuzz(func(t *testing.T, b []byte) {
		s := &Store{most: 4, series: make(map[string]*series)}
		_ = s.decode(b, 1)
		_ = s.decode(seal(b), 1)
	})
}

// seal makes a file whose head and checksum are right.
func seal(b []byte) []byte {
	s := &Store{}
	whole := s.encodeLocked()
	return appendChecksum(append(whole[:len(magic)+1], b...))
}

// The rates of the last 24 hours reach across midnight and across a restart, with the gap of the restart.
func TestRecent(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, began)
	if rates := s.Recent("a", began); len(rates) != 0 {
		t.Errorf("a new store has %v", rates)
	}
	ten := func(time.Time) map[string]float64 { return map[string]float64{"a": 10} }
	stop, start, end := began.Add(47*time.Hour), began.Add(49*time.Hour), began.Add(50*time.Hour)
	record(t, s, began, stop, ten)
	if rates := s.Recent("a", stop); len(rates) != steps || slices.Min(rates) != 10 {
		t.Errorf("across midnight: %v", rates)
	}
	s = open(t, dir, start)
	if rates := s.Recent("a", start); len(rates) != steps || slices.IndexFunc(rates, math.IsNaN) != 22*12 {
		t.Errorf("after a restart: %v", rates)
	}
	record(t, s, start, end, ten)
	rates := s.Recent("a", end)
	if known := slices.DeleteFunc(slices.Clone(rates), math.IsNaN); len(rates) != steps || len(known) != 22*12 {
		t.Errorf("with a gap: %v", rates)
	}
}
