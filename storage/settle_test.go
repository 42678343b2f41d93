//go:build !race

package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// settledLog returns a scenario whose log has a compacted segment, and the name of that segment's file.
func settledLog(t *testing.T) (s *scenario, compacted string) {
	t.Helper()
	s = newScenario(crashfs.New(), noPool)
	s.cfg.HotBytes = -1
	for i, op := range []func() error{
		s.open,
		func() error { return s.append(40, 900, 1) },
		func() error { return s.save(s.acked.last()) },
		func() error { return s.append(5, 900, 1) },
		func() error { return s.settle(s.acked.last()) },
		func() error { return s.rewrite(s.log.Settled()) },
	} {
		if err := op(); err != nil {
			t.Fatalf("operation %d: %v", i, err)
		}
	}
	all := s.log.Settled()
	if len(all) != 1 || !all[0].Compacted {
		t.Fatalf("settled segments are %+v", all)
	}
	return s, fmt.Sprintf("%s/%020d.seg", s.cfg.Dir, all[0].ID)
}

// A flipped bit in a compacted segment is reported, and everything after the damage can still be read.
func TestCompactedSegmentDamage(t *testing.T) {
	s, name := settledLog(t)
	if err := s.log.Close(); err != nil {
		t.Fatal(err)
	}
	good := s.fs.ReadFile(name)
	for at := 64; at < len(good); at += 97 {
		bad := bytes.Clone(good)
		bad[at] ^= 1 << (at % 8)
		s.fs.WriteFile(name, bad)
		if err := s.open(); err != nil {
			t.Fatalf("byte %d: %v", at, err)
		}
		damage, err := s.log.Verify()
		if err != nil {
			t.Fatal(err)
		}
		if err := readAround(s.log, s.acked, damage); err != nil {
			t.Errorf("byte %d: %v", at, err)
		}
		all := s.log.Settled()
		err = s.log.Rewrite(all, storage.Rewriting{Entry: func(e storage.Entry, keep func(storage.Entry) error) error { return keep(e) }})
		if (len(damage) > 0) != errors.Is(err, storage.ErrCorrupt) {
			t.Errorf("byte %d: %d damaged ranges, but Rewrite returns %v", at, len(damage), err)
		}
		if err := s.log.Close(); err != nil {
			t.Fatal(err)
		}
		if len(damage) == 0 { // the flipped bit was after the end, and Rewrite replaced the file
			s, name = settledLog(t)
			if err := s.log.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// readAround reads everything. It returns an error if anything outside the damaged ranges is missing or wrong.
func readAround(l *storage.Log, m model, damage []*storage.CorruptError) error {
	r := l.Reader(0)
	defer r.Close()
	for _, w := range m.readable() {
		lost := false
		for _, d := range damage {
			lost = lost || w.Base >= d.Start && w.Base < d.End
		}
		if lost || w.Records == 0 {
			continue
		}
		es, err := r.Next(m.end(), 1)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok {
			r.Seek(c.End)
			es, err = r.Next(m.end(), 1)
		}
		if err != nil || len(es) != 1 || !sameEntry(es[0], w) {
			return fmt.Errorf("at offset %d the reader returns %d entries, %v; want entry %d", w.Base, len(es), err, w.Index)
		}
	}
	return nil
}

// Hints stay as long as their segment. Damaged hints are as good as none.
func TestHints(t *testing.T) {
	s, _ := settledLog(t)
	id := s.log.Settled()[0].ID
	name := fmt.Sprintf("%s/%020d.hint", s.cfg.Dir, id)
	if _, err := s.log.Hints(id); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("before: %v", err)
	}
	if err := errors.Join(s.log.SaveHints(id, []byte("old")), s.log.SaveHints(id, []byte("hints")), s.reopen()); err != nil {
		t.Fatal(err)
	}
	if b, err := s.log.Hints(id); err != nil || string(b) != "hints" {
		t.Errorf("got %q, %v", b, err)
	}
	good := s.fs.ReadFile(name)
	good[len(good)-1] ^= 1
	s.fs.WriteFile(name, good)
	if _, err := s.log.Hints(id); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("damaged: %v", err)
	}
	if err := s.rewrite(s.log.Settled()); err != nil {
		t.Fatal(err)
	}
	if slices.Contains(s.fs.Files(), name) {
		t.Error("the hints of a segment that is gone are still there")
	}
	if err := s.log.SaveHints(id, nil); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("a segment that is gone: %v", err)
	}
}

// Rewrite changes nothing if its caller stops it, and it leaves no file.
func TestRewriteStops(t *testing.T) {
	s, _ := settledLog(t)
	files := s.fs.Files()
	stop := errors.New("stop")
	err := s.log.Rewrite(s.log.Settled(), storage.Rewriting{Entry: func(storage.Entry, func(storage.Entry) error) error { return stop }})
	if !errors.Is(err, stop) {
		t.Error(err)
	}
	if now := s.fs.Files(); strings.Join(now, " ") != strings.Join(files, " ") {
		t.Errorf("files were %v, are %v", files, now)
	}
	if err := s.log.Rewrite([]storage.SettledSegment{{ID: 1}}, storage.Rewriting{}); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("a segment that is gone: %v", err)
	}
	if err := compare(s.log, s.acked); err != nil {
		t.Error(err)
	}
}

// A log that settles nothing has the format that older programs read.
func TestOnlySettledLogsHaveTheNewFormat(t *testing.T) {
	s, name := settledLog(t)
	version := func(name string) byte { return s.fs.ReadFile(name)[8] }
	if m, c := version(s.cfg.Dir+"/manifest"), version(name); m != 2 || c != 2 {
		t.Errorf("the manifest has version %d, the compacted segment %d", m, c)
	}
	if err := s.trim(s.acked.end()); err != nil {
		t.Fatal(err)
	}
	if m := version(s.cfg.Dir + "/manifest"); m != 1 {
		t.Errorf("nothing is settled any more, but the manifest has version %d", m)
	}
}

func TestImportRefusesASnapshotBelowThePeersLogStart(t *testing.T) {
	s, _ := settledLog(t)
	before := s.log.Bounds()
	im, err := s.log.Import(0, before.End+20)
	if err != nil {
		t.Fatal(err)
	}
	defer im.Discard()
	err = im.Commit(storage.Snapshot{Index: before.Last + 5, Term: 9, Offset: before.End + 10})
	if !errors.Is(err, storage.ErrSequence) || s.log.Bounds() != before {
		t.Errorf("got %v and %+v, want ErrSequence and %+v", err, s.log.Bounds(), before)
	}
}
