package storage_test

import (
	"bytes"
	"errors"
	"path"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

var secret = []byte("SECRET-4711")

// filesWithSecret returns the files that hold the secret, now or after one of several simulated crashes.
func filesWithSecret(fsys *crashfs.FS) (files []string) {
	images := []*crashfs.FS{fsys}
	for seed := range uint64(12) {
		images = append(images, fsys.Image(seed))
	}
	for _, image := range images {
		for _, name := range image.Files() {
			if bytes.Contains(image.ReadFile(name), secret) {
				files = append(files, name)
			}
		}
	}
	return files
}

// After a log is removed and the pool erased, no byte of its records remains: neither in the pool, nor after the ends of segments that
// other logs began in recycled files, sealed or active.
func TestEraseLeavesNothing(t *testing.T) {
	fsys := crashfs.New()
	pool, err := storage.NewIdlePool(fsys, "pool", 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	open := func(dir string, partition uint64) *storage.Log {
		t.Helper()
		l, err := storage.Open(storage.Config{FS: fsys, Dir: dir, Partition: partition, SegmentBytes: 64 << 10, Pool: pool})
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	gone := open("p/1", 1)
	payload := bytes.Repeat(secret, 500)
	for i := range storage.Index(60) {
		if err := gone.Append([]storage.Entry{{Index: i + 1, Term: 1, Records: 1, Payload: payload}}, i); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(gone.SaveSnapshot(storage.Snapshot{Index: 60, Term: 1, Offset: 60}), gone.Trim(60)); err != nil {
		t.Fatal(err)
	}
	if pool.Used() < 4 {
		t.Fatalf("retention recycled %d files", pool.Used())
	}
	other := open("p/2", 2)
	put(t, other, 3, 100)
	if err := other.Roll(); err != nil {
		t.Fatal(err)
	}
	put(t, other, 3, 100)
	if n := len(filesWithSecret(fsys)); n == 0 {
		t.Fatal("no file holds the secret, so this tests nothing")
	}

	if err := errors.Join(gone.Remove(), pool.Erase()); err != nil {
		t.Fatal(err)
	}
	if left := filesWithSecret(fsys); len(left) > 0 {
		t.Errorf("the records can still be read in %v", left)
	}
	if pool.Bytes() != 0 || pool.Used() != 0 {
		t.Errorf("the pool counts %d bytes in %d files", pool.Bytes(), pool.Used())
	}
	put(t, other, 40, 4000) // fills the active segment and begins others
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	other = open("p/2", 2)
	defer other.Close()
	if r := other.Recovered(); !r.Clean || len(r.Damaged) > 0 || other.Bounds().Last != 46 {
		t.Errorf("the other log: %+v, %+v", r, other.Bounds())
	}
	for i := range storage.Index(46) {
		if e, err := other.Entry(i + 1); err != nil || len(e.Payload) < 100 {
			t.Errorf("its entry %d: %v", i+1, err)
		}
	}
}

// meddlingFS calls a function once, before the next sync of the pool's directory. It can refuse to move files there.
type meddlingFS struct {
	storage.FS
	beforeSync func()
	full       bool
}

func (f *meddlingFS) SyncDir(dir string) error {
	if call := f.beforeSync; call != nil && dir == "pool" {
		f.beforeSync = nil
		call()
	}
	return f.FS.SyncDir(dir)
}

func (f *meddlingFS) Rename(from, to string) error {
	if f.full && path.Dir(to) == "pool" {
		return syscall.ENOSPC
	}
	return f.FS.Rename(from, to)
}

// A power cut must not bring back a segment that the pool could not keep.
func TestEraseCoversSegmentsThatAreNotRecycled(t *testing.T) {
	for name, when := range map[string]func(fsys *meddlingFS, trim func()){
		"during an earlier Erase": func(fsys *meddlingFS, trim func()) { fsys.beforeSync = trim },
		"on a full disk":          func(fsys *meddlingFS, trim func()) { fsys.full = true; trim() },
	} {
		t.Run(name, func(t *testing.T) {
			disk := crashfs.New()
			fsys := &meddlingFS{FS: disk}
			pool, err := storage.NewIdlePool(fsys, "pool", 1<<30)
			if err != nil {
				t.Fatal(err)
			}
			l, err := storage.Open(storage.Config{FS: fsys, Dir: "p/1", Partition: 1, SegmentBytes: 64 << 10, Pool: pool})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			err = errors.Join(l.Append([]storage.Entry{{Index: 1, Term: 1, Records: 1, Payload: secret}}, 0), l.Roll(),
				l.SaveSnapshot(storage.Snapshot{Index: 1, Term: 1, Offset: 1}))
			if err != nil || len(filesWithSecret(disk)) == 0 {
				t.Fatalf("no file holds the secret: %v", err)
			}
			when(fsys, func() {
				if err := l.Trim(1); err != nil {
					t.Error(err)
				}
			})
			if err := errors.Join(pool.Erase(), pool.Erase()); err != nil {
				t.Fatal(err)
			}
			if left := filesWithSecret(disk); len(left) > 0 {
				t.Errorf("the record can still be read in %v", left)
			}
		})
	}
}

// Logs write, roll and recycle while Erase runs.
func TestEraseBesideWriters(t *testing.T) {
	fsys := crashfs.New()
	pool, err := storage.NewPool(fsys, "pool", 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	written := make(chan error)
	for partition := range uint64(3) {
		go func() {
			written <- func() error {
				l, err := storage.Open(storage.Config{FS: fsys, Dir: "p/" + string('1'+rune(partition)), Partition: partition, SegmentBytes: 16 << 10, Pool: pool})
				if err != nil {
					return err
				}
				for i := range storage.Index(300) {
					e := storage.Entry{Index: i + 1, Term: 1, Records: 1, Payload: numbered(i+1, 3000)}
					if err := l.Append([]storage.Entry{e}, i); err != nil {
						return err
					}
					if i%20 == 19 {
						at := storage.Snapshot{Index: i + 1, Term: 1, Offset: storage.Offset(i + 1)}
						if err := errors.Join(l.SaveSnapshot(at), l.Trim(at.Offset)); err != nil {
							return err
						}
					}
				}
				return l.Close()
			}()
		}()
	}
	for running := 3; running > 0; {
		if err := pool.Erase(); err != nil {
			t.Error(err)
		}
		select {
		case err := <-written:
			running--
			if err != nil {
				t.Error(err)
			}
		default:
		}
	}
}
