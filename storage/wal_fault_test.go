//go:build !race

package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// live appends, makes checkpoints and closes the WAL, until something fails.
func (n *walNode) live() error {
	all := func() error { return n.together(1500, 0, 1, 2) }
	for _, step := range []func() error{
		all, all, func() error { return n.put(0, 70<<10) }, all, all, n.wal.FreeOlder, all, n.logs[1].Checkpoint, all, all, all, all, all,
		n.wal.Erase, all, n.wal.Checkpoint, all, n.wal.Close,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// The power fails at each step of appends and checkpoints, and again at each step of the replay.
func TestWALCrashAtEveryStep(t *testing.T) {
	t.Parallel()
	for stop, ended := 1, false; !ended; stop++ {
		t.Run(fmt.Sprint(stop), func(t *testing.T) {
			n := newWALNode(t, 3, 32<<10)
			n.fs.StopAt = n.fs.Steps() + stop
			err := n.live()
			if ended = !errors.Is(err, crashfs.ErrStopped); ended {
				noError(t, err)
			}
			var checked crashfs.Images
			for _, seed := range []uint64{0, 1, uint64(stop) + 1, uint64(stop) + 1000} {
				for again, replayed := 1, false; !replayed; again++ {
					image := n.fs.Image(seed)
					image.StopAt = again
					found, err := replay(image)
					if replayed = !errors.Is(err, crashfs.ErrStopped); replayed && err != nil || found.Corrupt {
						t.Fatalf("seed %d: %+v, %v", seed, found, err)
					}
					if after := image.Image(seed * uint64(again)); checked.Add(after) {
						n.restart(t, after)
					}
				}
			}
		})
	}
}

// A power cut at any step of a replay does not change whether Open finds a torn tail.
func TestPowerCutInReplayKeepsVerdict(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		node *walNode
		cut  int // bytes that the segment has lost at its end
		torn []int
	}{
		{name: "new file", node: newWALNode(t, 1, 64<<10)},
		{name: "recycled file", node: newRecycledWALNode(t)},
		{name: "truncated file", node: newWALNode(t, 1, 64<<10), cut: 8, torn: []int{0}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := tc.node
			noError(t, n.put(0, 5000), n.put(0, 5000))
			crashed := changed(n.fs, segmentOf(0), func(b []byte) []byte { return b[:len(b)-tc.cut] })
			var checked crashfs.Images
			for stop, replayed := 1, false; !replayed; stop++ {
				image := crashed.Image(0)
				image.StopAt = stop
				_, err := replay(image)
				replayed = !errors.Is(err, crashfs.ErrStopped)
				if replayed {
					noError(t, err)
				}
				for seed := range uint64(50) {
					after := image.Image(seed)
					if !checked.Add(after) {
						continue
					}
					if torn := n.restart(t, after).torn; !slices.Equal(torn, tc.torn) {
						t.Fatalf("step %d, seed %d: logs %v are in doubt, want %v", stop, seed, torn, tc.torn)
					}
				}
			}
		})
	}
}

// newRecycledWALNode returns an empty WAL, and one log whose active segment is in a recycled file.
func newRecycledWALNode(t *testing.T) *walNode {
	fsys := crashfs.New()
	cfg := storage.Config{FS: fsys, Dir: storage.PartitionDir(0), SegmentBytes: 32 << 10}
	cfg.Pool = recycledPool(t, cfg)
	l, err := storage.Open(cfg)
	noError(t, err)
	first := &walNode{logs: []*storage.Log{l}, acked: make([][][]byte, 1)}
	noError(t, first.put(0, 3000), l.Close())

	n, err := openLogs(fsys, 1, 64<<10)
	noError(t, err)
	n.acked = first.acked
	noError(t, n.wal.StartIdle())
	return n
}

// Each step fails in turn, and then a step of the replay. A failed sync loses its bytes, though reads still return them.
func TestWALFaultAtEveryStep(t *testing.T) {
	t.Parallel()
	for _, fault := range []error{syscall.EIO, syscall.ENOSPC} {
		for at, left := 1, 0; left <= 0; at++ {
			n, failed := newWALNode(t, 3, 32<<10), crashfs.Op("")
			left = at
			n.fs.Fault = func(op crashfs.Op, _ string) error {
				if left--; left == 0 {
					failed = op
					return fault
				}
				return nil
			}
			if err := n.live(); err == nil && failed == crashfs.OpSync {
				t.Fatalf("the failed sync at step %d is ignored", at)
			}
			if n.failure != nil && n.wal.Stats().Bytes > 0 {
				if n.put(2, 10) == nil || n.wal.Checkpoint() == nil || n.wal.Close() == nil || markOf(n.fs) == 0 {
					t.Fatalf("the WAL continues after %v", n.failure)
				}
			}
			n.restart(t, n.fs.Image(0))
			unused := left
			left = 1 + at%14
			if _, err := replay(n.fs); err != nil && !errors.Is(err, fault) {
				t.Fatal(err)
			}
			n.fs.Fault, left = nil, unused
			n.restart(t, n.fs)
			n.restart(t, n.fs.Image(0))
		}
	}
}

// busyWAL has writes in the blocks 1 (logs 0 and 1), 2 to 3 (1 and 2) and 4 (0 and 2) of wal/1. Log 3 is idle.
func busyWAL(t *testing.T) *walNode {
	n := newWALNode(t, 4, 32<<10)
	noError(t, n.together(1000, 0, 1), n.together(3000, 1, 2), n.together(600, 0, 2))
	return n
}

func changed(fsys *crashfs.FS, name string, change func([]byte) []byte) *crashfs.FS {
	image := fsys.Image(1)
	image.WriteFile(name, change(image.ReadFile(name)))
	return image
}

// A log that loses an entry with a corrupt WAL always knows it. Less than a block does not concern other logs.
func TestWALCorruption(t *testing.T) {
	n := busyWAL(t)
	for _, tc := range []struct {
		name    string
		step    int
		precise bool
		change  func(b []byte, at int) []byte
	}{
		{"bit", 13, true, func(b []byte, at int) []byte { b[at] ^= 4; return b }},
		{"zero sector", 512, true, func(b []byte, at int) []byte { clear(b[at:][:512]); return b }},
		{"misplaced sector", 512, true, func(b []byte, at int) []byte { copy(b[at:], b[4096:][:512]); return b }},
		{"zero block", 512, false, func(b []byte, at int) []byte { clear(b[at:][:4096]); return b }},
		{"zero end", 512, false, func(b []byte, at int) []byte { clear(b[at+512:]); return b }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			losses := 0
			for at := 0; at < 7<<12; at += tc.step {
				after, err := openLogs(changed(n.fs, "wal/1", func(b []byte) []byte { return tc.change(b, at) }), 4, 0)
				noError(t, err)
				lacking := n.lacking(t, after.logs)
				for p, l := range after.logs {
					short := int(l.Bounds().Last) < len(n.acked[p])
					torn, damaged, lacks := slices.Contains(after.torn, p), l.Recovered().Damaged != nil, slices.Contains(lacking, p)
					if short && !torn || lacks && !torn && !damaged || tc.precise && !lacks && (torn || damaged) {
						t.Fatalf("at %d, log %d: lacks entries: %v; reports %+v", at, p, lacks, l.Recovered())
					}
				}
				if losses += len(lacking); tc.name == "bit" && len(lacking) > 1 {
					t.Fatalf("a bit at %d costs logs %v entries", at, lacking)
				}
			}
			if losses == 0 {
				t.Error("no record was hit")
			}
		})
	}
}

// One good copy of an entry is enough, in the WAL or in the segment. The large write after it stays.
func TestWALAndSegmentCorrupt(t *testing.T) {
	n := busyWAL(t)
	noError(t, n.put(0, 70<<10))
	flip := func(b []byte) []byte { b[bytes.Index(b, walText(0, 3))] ^= 1; return b }
	n.restart(t, changed(n.fs, "wal/1", flip))
	n.restart(t, changed(n.fs, segmentOf(0), flip))
	both := changed(changed(n.fs, "wal/1", flip), segmentOf(0), flip)
	noError(t, n.wal.Checkpoint())
	for _, image := range []*crashfs.FS{both, changed(n.fs, segmentOf(0), flip)} {
		after, err := openLogs(image, 4, 0)
		noError(t, err)
		if d := after.logs[0].Recovered().Damaged; len(d) != 1 || d[0].Start != 2 || d[0].End != 3 || after.logs[0].Bounds().Last != 4 {
			t.Errorf("damage %v in %+v", d, after.logs[0].Bounds())
		}
	}
}

func TestWALRefusesLostFiles(t *testing.T) {
	n := busyWAL(t)
	old, other := n.fs.Image(1), busyWAL(t).fs
	noError(t, n.wal.Checkpoint(), n.logs[2].Roll(), n.together(100, 0, 1, 2))
	sameLap := n.fs.Image(1)
	noError(t, n.put(0, 100), n.wal.FreeOlder())
	wal := []string{"wal/0", "wal/1"}
	for name, tc := range map[string]struct {
		files []string
		with  func(name string) []byte // nil: the files are missing
	}{
		"missing":           {wal, nil},
		"one is missing":    {wal[:1], nil},
		"emptied":           {wal, func(string) []byte { return nil }},
		"zeroed":            {wal, func(string) []byte { return make([]byte, 32<<10) }},
		"old copy":          {wal, old.ReadFile},
		"of another run":    {wal, other.ReadFile},
		"copy of this lap":  {wal, sameLap.ReadFile},
		"with its note":     {append(wal, storage.WALNote), other.ReadFile},
		"cut after a write": {wal[:1], func(name string) []byte { return n.fs.ReadFile(name)[:8192] }},
		"cut in a write":    {wal[:1], func(name string) []byte { return n.fs.ReadFile(name)[:9000] }},
		"missing manifest":  {[]string{"partitions/0/manifest"}, nil},
		"old manifest":      {[]string{"partitions/2/manifest"}, old.ReadFile},
		"missing segment":   {[]string{segmentOf(1)}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			image := n.fs.Image(1)
			for _, file := range tc.files {
				if image.Delete(file); tc.with != nil {
					image.WriteFile(file, tc.with(file))
				}
			}
			_, err := replay(image)
			refusal, ok := errors.AsType[*storage.WALError](err)
			if !ok || !slices.Contains(tc.files, refusal.Path) || image.Steps() > 0 {
				t.Fatalf("after %d changes: %v", image.Steps(), err)
			}
			image.Delete(storage.WALNote)
			if _, err = replay(image); refusal.Remove == "" { // the records wait for their log
				image.WriteFile(tc.files[0], n.fs.ReadFile(tc.files[0]))
				n.restart(t, image)
				return
			}
			if noError(t, err); tc.files[0] == wal[0] {
				after, err := openLogs(image, 4, 0)
				if noError(t, err); !slices.Equal(after.torn, n.all()) {
					t.Errorf("only logs %v are in doubt", after.torn)
				}
			}
		})
	}
	for _, name := range []string{"mark", storage.WALNote} { // each has the id
		n.restart(t, changed(n.fs, name, func([]byte) []byte { return nil }))
	}
}

// After an erasure, only the first block has the new lap, and the note may still describe the old one.
func TestErasedWALIsNoOldCopy(t *testing.T) {
	n := busyWAL(t)
	noError(t, n.wal.FreeOlder())
	note := n.fs.ReadFile(storage.WALNote)
	noError(t, n.wal.Erase())
	n.fs.WriteFile(storage.WALNote, note)
	n.restart(t, changed(n.fs, "wal/1", func(b []byte) []byte { clear(b[:4096]); return b }))
}

// An unreadable block that has no records costs none, even if the operator accepts a loss.
// Without its first block, a file seems to be in its earlier lap, whose records name a log that is gone.
func TestWALLosesALapAfterARemoval(t *testing.T) {
	for _, checkpointed := range []bool{false, true} {
		n := newWALNode(t, 2, 32<<10)
		if noError(t, n.together(100, 0, 1)); checkpointed {
			noError(t, n.wal.Checkpoint())
		}
		noError(t, n.logs[1].Remove(), n.fs.SyncDir("partitions"))
		n.logs, n.acked = n.logs[:1], n.acked[:1]
		for _, name := range []string{"wal/0", "wal/1"} {
			n.restart(t, changed(n.fs.Image(0), name, func(b []byte) []byte { clear(b[:4096]); return b }))
		}
	}
}

func TestWALUnreadable(t *testing.T) {
	n := busyWAL(t)
	n.fs.ReadFault = func(name string, pos int64, size int) error {
		if name == "wal/1" && pos+int64(size) > 28<<10 {
			return syscall.EIO
		}
		return nil
	}
	if _, err := replay(n.fs); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	n.fs.Delete(storage.WALNote)
	n.restart(t, n.fs)
}

func TestViewWAL(t *testing.T) {
	n := busyWAL(t)
	image := n.fs.Image(0)
	view, _, err := storage.ViewWAL(image, markOf(image), image, ".")
	noError(t, err)
	var logs []*storage.Log
	for p := range n.logs {
		l, err := storage.Inspect(storage.Config{FS: view, Dir: storage.PartitionDir(uint64(p))})
		if noError(t, err); l.Recovered().CutNonZero {
			t.Errorf("log %d: %+v", p, l.Recovered())
		}
		logs = append(logs, l)
	}
	if lacking := n.lacking(t, logs); lacking != nil || image.Steps() > 0 {
		t.Errorf("logs %v lack entries; %d changes", lacking, image.Steps())
	}
}
