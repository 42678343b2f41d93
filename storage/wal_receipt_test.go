//go:build !race

package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// provenWAL has the last entries of the logs 0 to 2 in the blocks 1 to 4 of wal/1. Those of log 0 begin a term, and have
// more records than bytes, as a compressed batch may. Only log 3 writes later.
func provenWAL(t *testing.T, walBytes int64) *walNode {
	n := newWALNode(t, 4, walBytes)
	noError(t, n.together(300, 0, 1), n.together(2500, 1, 2))
	entries := []storage.Entry{{Index: 3, Term: 2}, {Index: 4, Term: 2, Records: 5000, Payload: walText(0, 4)}}
	n.acked[0] = append(n.acked[0], nil, walText(0, 4))
	noError(t, n.logs[0].Append(entries, 0), n.put(3, 10))
	return n
}

// keepsOffsets checks that logs end where those of n do, are not in doubt, and report exactly the entries that they
// cannot read. It returns the number of these.
func (n *walNode) keepsOffsets(t *testing.T, when string, logs []*storage.Log) (lost int) {
	t.Helper()
	for p, l := range logs {
		got, want, report := l.Bounds(), n.logs[p].Bounds(), l.Recovered()
		if got.Last != want.Last || got.LastTerm != want.LastTerm || got.End != want.End || report.CutNonZero {
			t.Fatalf("%s: log %d has %+v, want %+v; it reports %+v", when, p, got, want, report)
		}
		for i := storage.Index(1); i <= got.Last; i++ {
			e, err := l.Entry(i)
			reported := slices.ContainsFunc(report.Damaged, func(d *storage.CorruptError) bool { return d.FirstIndex <= i && i < d.EndIndex })
			if reported && errors.Is(err, storage.ErrCorrupt) {
				lost++
			} else if reported || err != nil || !bytes.Equal(e.Payload, n.acked[p][i-1]) {
				t.Fatalf("%s: entry %d of log %d is %.40q, %v; reported: %v", when, i, p, e.Payload, err, reported)
			}
		}
	}
	return lost
}

func reopened(t *testing.T, image *crashfs.FS) []*storage.Log {
	t.Helper()
	after, err := openLogs(image, 4, 0)
	noError(t, err)
	return after.logs
}

// corruptSyncedWrites corrupts each sector and each run of sectors before the last write, and bytes at that distance.
func corruptSyncedWrites(t *testing.T, byteStep int) {
	const end = 5 << 12
	for layout, walBytes := range map[string]int64{"within a lap": 32 << 10, "at the end of a lap": end + 4096} {
		n, unwritten := provenWAL(t, walBytes), newWALNode(t, 4, walBytes).fs.ReadFile("wal/1")
		for name, tc := range map[string]struct {
			step   int
			change func(b []byte, at int)
		}{
			"bit":            {byteStep, func(b []byte, at int) { b[at] ^= 1 << (at % 8) }},
			"zero sector":    {512, func(b []byte, at int) { clear(b[at:][:512]) }},
			"foreign sector": {512, func(b []byte, at int) { copy(b[at:], unwritten[at:][:512]) }},
			"zero block":     {512, func(b []byte, at int) { clear(b[at:min(at+4096, end)]) }},
			"several writes": {512, func(b []byte, at int) { clear(b[at:end]) }},
		} {
			lost := 0
			for at := 0; at < end; at += tc.step {
				image := changed(n.fs, "wal/1", func(b []byte) []byte { tc.change(b, at); return b })
				lost += n.keepsOffsets(t, fmt.Sprint(layout, ", ", name, " at ", at), reopened(t, image))
			}
			if lost == 0 {
				t.Errorf("%s, %s: no record was hit", layout, name)
			}
		}
	}
}

func TestSyncedWALWritesKeepTheirOffsets(t *testing.T) {
	t.Parallel()
	corruptSyncedWrites(t, 61)
}

// The disk reports a write as synced, and keeps the old sectors.
func TestDroppedWALWriteKeepsItsOffsets(t *testing.T) {
	n := newWALNode(t, 4, 32<<10)
	old := n.fs.ReadFile("wal/1")
	noError(t, n.put(0, 100), n.put(1, 100))
	image := changed(n.fs, "wal/1", func(b []byte) []byte { copy(b, old[:8192]); return b })
	if lost := n.keepsOffsets(t, "after the replay", reopened(t, image)); lost != 1 {
		t.Errorf("%d entries are lost, want 1", lost)
	}
}

func withoutBlock4(b []byte) []byte { clear(b[4<<12:][:4096]); return b }

func TestLossInWALOutlastsCrashesInTheReplay(t *testing.T) {
	n := provenWAL(t, 32<<10)
	for stop, ended := 1, false; !ended; stop++ {
		image, steps := changed(n.fs, "wal/1", withoutBlock4), 0
		image.StopAt = stop
		_, err := replay(image)
		ended = err == nil
		for seed := range uint64(4) {
			n.keepsOffsets(t, fmt.Sprint("power cut at step ", stop), reopened(t, image.Image(seed)))
		}
		// A kill keeps what is not synced. The power fails after the next replay.
		image = changed(n.fs, "wal/1", withoutBlock4)
		image.Fault = func(crashfs.Op, string) error {
			if steps++; steps >= stop {
				return errors.New("killed")
			}
			return nil
		}
		_, _ = replay(image)
		image.Fault = nil
		_, err = replay(image)
		noError(t, err)
		n.keepsOffsets(t, fmt.Sprint("kill at step ", stop), reopened(t, image.Image(0)))
	}
}

func TestLogContinuesAfterLossInWAL(t *testing.T) {
	n := provenWAL(t, 32<<10)
	image := changed(n.fs, "wal/1", withoutBlock4)
	view, _, err := storage.ViewWAL(image, markOf(image), image, ".")
	noError(t, err)
	inspected, err := storage.Inspect(storage.Config{FS: view, Dir: storage.PartitionDir(0)})
	noError(t, err)
	n.keepsOffsets(t, "in the view", []*storage.Log{inspected})

	next := []storage.Entry{{Index: 5, Term: 3, Records: 1, Payload: walText(0, 5)}}
	n.acked[0] = append(n.acked[0], walText(0, 5))
	noError(t, n.logs[0].Append(next, 0), reopened(t, image)[0].Append(next, 0))
	if lost := n.keepsOffsets(t, "after an append", reopened(t, image.Image(0))); lost != 2 {
		t.Errorf("%d entries are lost, want 2", lost)
	}
}
