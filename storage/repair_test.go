//go:build !race

package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// peer returns a Fill that adds the entries of the model for which has returns true.
func (m model) peer(has func(storage.Index) bool) func(*storage.CorruptError, func(storage.Entry) error) error {
	return func(c *storage.CorruptError, add func(storage.Entry) error) error {
		for i := c.FirstIndex; i < c.EndIndex; i++ {
			if has(i) {
				if err := add(m.at(i)); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

func all(storage.Index) bool { return true }

// open opens the sample log after change has changed one of its files. If change returns nil, the file is missing.
func (v *sampleLog) open(t *testing.T, name string, change func([]byte) []byte) (*crashfs.FS, *storage.Log) {
	t.Helper()
	fsys := crashfs.New()
	if err := fsys.MkdirAll(v.cfg.Dir); err != nil {
		t.Fatal(err)
	}
	for n, data := range v.files {
		if n == name {
			data = change(bytes.Clone(data))
		}
		if data != nil {
			fsys.WriteFile(n, data)
		}
	}
	fsys = fsys.Image(1) // all of it is durable
	cfg := v.cfg
	cfg.FS = fsys
	l, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return fsys, l
}

// repairAll repairs every damaged range that the log has.
func repairAll(l *storage.Log, fill func(*storage.CorruptError, func(storage.Entry) error) error) error {
	damage, err := l.Verify()
	if err != nil {
		return err
	}
	for _, c := range damage {
		if _, err := l.Repair(c.FirstIndex, storage.Repairing{Fill: fill}); err != nil {
			return fmt.Errorf("repairing %v: %w", c, err)
		}
	}
	return nil
}

// whole returns an error if the log has damage, or differs from the model.
func whole(l *storage.Log, m model) error {
	if damage, err := l.Verify(); err != nil || len(damage) > 0 {
		return fmt.Errorf("still damaged: %v, %v", damage, err)
	}
	return compare(l, m)
}

// However a segment is damaged, it can be made whole again from the entries of another replica, also if it is the active one.
func TestRepair(t *testing.T) {
	for _, reused := range []bool{false, true} {
		v := newSampleLog(t, true, reused)
		active := v.extents[len(v.extents)-1].File
		for name, data := range v.files {
			if !strings.HasSuffix(name, ".seg") {
				continue
			}
			changes := map[string]func([]byte) []byte{
				"cut":     func(b []byte) []byte { return b[:len(b)/3] },
				"zeroed":  func(b []byte) []byte { clear(b[100 : len(b)/2]); return b },
				"emptied": func(b []byte) []byte { return b[:0] },
				"several": func(b []byte) []byte {
					b[200], b[len(b)/2], b[len(b)/3] = ^b[200], ^b[len(b)/2], ^b[len(b)/3]
					return b
				},
			}
			for at := 64; at < len(data); at += 89 * max(len(data)>>13, 1) {
				changes[fmt.Sprintf("byte %d", at)] = func(b []byte) []byte { b[at] ^= 1 << (at % 8); return b }
			}
			if name != active {
				changes["missing"] = func([]byte) []byte { return nil }
			}
			for what, change := range changes {
				_, l := v.open(t, name, change)
				if err := errors.Join(repairAll(l, v.want.peer(all)), whole(l, v.want), l.Close()); err != nil {
					t.Errorf("%s, %s: %v", name, what, err)
					continue
				}
			}
		}
	}
}

// What no replica has stays damaged, and is reported exactly. It can be repaired later.
func TestRepairOfAPart(t *testing.T) {
	v := newSampleLog(t, true, false)
	rng := rand.New(rand.NewPCG(1, 9))
	for name := range v.files {
		if !strings.HasSuffix(name, ".seg") || name == v.extents[len(v.extents)-1].File {
			continue
		}
		var held []storage.Index
		for _, e := range v.extents {
			if e.File == name {
				held = append(held, e.Index)
			}
		}
		for range 20 {
			lost := map[storage.Index]bool{}
			for _, i := range held {
				lost[i] = rng.IntN(2) == 0
			}
			_, l := v.open(t, name, func(b []byte) []byte {
				if rng.IntN(2) == 0 {
					return nil
				}
				for at := 70; at < len(b); at += 60 { // every frame has at least 64 bytes
					b[at] ^= 0x10
				}
				return b
			})
			done, err := l.Repair(held[0], storage.Repairing{Fill: v.want.peer(func(i storage.Index) bool { return !lost[i] })})
			if err != nil {
				t.Fatal(err)
			}
			reported := map[storage.Index]bool{}
			for _, c := range done.Left {
				for i := c.FirstIndex; i < c.EndIndex; i++ {
					reported[i] = true
				}
				if c.Start != v.want.at(c.FirstIndex).Base || c.End != v.want.endOf(c.EndIndex-1) {
					t.Errorf("%v has other offsets", c)
				}
			}
			for _, r := range done.Filled {
				if r.Start != v.want.at(r.FirstIndex).Base || r.End != v.want.endOf(r.EndIndex-1) {
					t.Errorf("the filled range %+v has other offsets", r)
				}
			}
			for _, i := range held {
				e, err := l.Entry(i)
				if lost[i] != reported[i] || lost[i] != errors.Is(err, storage.ErrCorrupt) || !lost[i] && !sameEntry(e, v.want.at(i)) {
					t.Errorf("entry %d: lost is %v, reported %v, and the log returns %v", i, lost[i], reported[i], err)
				}
			}
			if err := errors.Join(v.checkReader(l, lost, v.want.end()), repairAll(l, v.want.peer(all)), whole(l, v.want), l.Close()); err != nil {
				t.Error(err)
			}
		}
	}
}

// A crash during the repair leaves the old segment or the new one, and never harms a good entry.
func TestCrashRepair(t *testing.T) {
	v := newSampleLog(t, true, false)
	name := v.extents[0].File
	for stop := 1; ; stop++ {
		fsys, l := v.open(t, name, func(b []byte) []byte { b[80] ^= 1; return b })
		damage, err := l.Check(l.Sealed()[0].ID, nil)
		if err != nil || len(damage) != 1 {
			t.Fatal(damage, err)
		}
		c := damage[0]
		fsys.StopAt = fsys.Steps() + stop
		_, repaired := l.Repair(c.FirstIndex, storage.Repairing{Fill: v.want.peer(all)})
		for seed := range uint64(12) {
			image := fsys.Image(seed)
			cfg := v.cfg
			cfg.FS = image
			again, err := storage.Open(cfg)
			if err != nil {
				t.Fatalf("stop at %d, seed %d: %v", stop, seed, err)
			}
			for _, w := range v.want.entries {
				e, err := again.Entry(w.Index)
				if old := w.Index >= c.FirstIndex && w.Index < c.EndIndex && repaired != nil && errors.Is(err, storage.ErrCorrupt); !old && (err != nil || !sameEntry(e, w)) {
					t.Errorf("stop at %d, seed %d: entry %d: %v", stop, seed, w.Index, err)
				}
			}
			if err := errors.Join(repairAll(again, v.want.peer(all)), whole(again, v.want)); err != nil {
				t.Errorf("stop at %d, seed %d: %v", stop, seed, err)
			}
			for _, file := range image.Files() {
				if strings.HasSuffix(file, ".tmp") {
					t.Errorf("stop at %d, seed %d: %s is left", stop, seed, file)
				}
			}
		}
		if repaired == nil {
			t.Logf("%d steps", stop)
			return
		}
	}
}

// Repair changes nothing if it gets wrong entries, if its caller stops it, or if the log changes meanwhile.
func TestRepairRefuses(t *testing.T) {
	v := newSampleLog(t, true, false)
	stop := errors.New("stop")
	wrong := func(change func(*storage.Entry)) func(*storage.Log, storage.Entry, func(storage.Entry) error) error {
		return func(_ *storage.Log, e storage.Entry, add func(storage.Entry) error) error {
			change(&e)
			return add(e)
		}
	}
	for name, tc := range map[string]struct {
		fill func(*storage.Log, storage.Entry, func(storage.Entry) error) error
		want error
	}{
		"another index":  {wrong(func(e *storage.Entry) { e.Index++ }), storage.ErrSequence},
		"another offset": {wrong(func(e *storage.Entry) { e.Base++ }), storage.ErrSequence},
		"more records":   {wrong(func(e *storage.Entry) { e.Records++ }), storage.ErrSequence},
		"a later term":   {wrong(func(e *storage.Entry) { e.Term += 9 }), storage.ErrSequence},
		"stopped":        {func(*storage.Log, storage.Entry, func(storage.Entry) error) error { return stop }, stop},
		"trimmed": {func(l *storage.Log, e storage.Entry, add func(storage.Entry) error) error {
			return errors.Join(add(e), l.Trim(l.Bounds().End))
		}, storage.ErrNotFound},
		"reset": {func(l *storage.Log, e storage.Entry, add func(storage.Entry) error) error {
			return errors.Join(add(e), l.Reset(storage.Snapshot{Index: 99, Term: 99, Offset: 999}))
		}, storage.ErrNotFound},
	} {
		fsys, l := v.open(t, v.extents[0].File, func(b []byte) []byte { b[80] ^= 1; return b })
		files := len(fsys.Files())
		_, err := l.Repair(1, storage.Repairing{Fill: func(c *storage.CorruptError, add func(storage.Entry) error) error {
			return tc.fill(l, v.want.at(c.FirstIndex), add)
		}})
		if !errors.Is(err, tc.want) || len(fsys.Files()) > files {
			t.Errorf("%s: %v; %v", name, err, fsys.Files())
		}
		if _, err := l.Repair(1000, storage.Repairing{}); !errors.Is(err, storage.ErrNotFound) {
			t.Errorf("an entry that does not exist: %v", err)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
}
