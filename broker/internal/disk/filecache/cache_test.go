package filecache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// process is a file system that counts descriptors, and refuses more than room.
type process struct {
	*crashfs.FS
	room, open, most atomic.Int64
	closedUnsynced   atomic.Int64
	refuse           error // for each Open, if it is set
}

func newProcess(room int64) *process {
	p := &process{FS: crashfs.New()}
	p.room.Store(room)
	return p
}

func (p *process) cache(t *testing.T, limit int) *Cache {
	return New(t.Context(), p, func() int { return limit }, func(error) {})
}

func (p *process) take(name string, open func(string) (storage.File, error)) (storage.File, error) {
	n := p.open.Add(1)
	if n > p.room.Load() {
		p.open.Add(-1)
		return nil, syscall.EMFILE
	}
	for most := p.most.Load(); n > most && !p.most.CompareAndSwap(most, n); most = p.most.Load() {
	}
	f, err := open(name)
	if err != nil {
		p.open.Add(-1)
		return nil, err
	}
	return &descriptor{File: f, process: p}, nil
}

func (p *process) Create(name string) (storage.File, error) { return p.take(name, p.FS.Create) }

func (p *process) Open(name string) (storage.File, error) {
	if p.refuse != nil {
		return nil, p.refuse
	}
	return p.take(name, p.FS.Open)
}

func (p *process) SyncDir(dir string) error {
	if p.open.Load() >= p.room.Load() {
		return syscall.EMFILE
	}
	return p.FS.SyncDir(dir)
}

type descriptor struct {
	storage.File
	process  *process
	unsynced atomic.Bool
}

func (d *descriptor) WriteVAt(b [][]byte, pos int64) (int, error) {
	d.unsynced.Store(true)
	return d.File.WriteVAt(b, pos)
}

func (d *descriptor) Sync() error {
	d.unsynced.Store(false)
	return d.File.Sync()
}

func (d *descriptor) Close() error {
	if d.unsynced.Load() {
		d.process.closedUnsynced.Add(1)
	}
	d.process.open.Add(-1)
	return d.File.Close()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, c *Cache, name string) storage.File {
	t.Helper()
	f, err := c.Create(name)
	check(t, err)
	return f
}

// openLog opens a log with small segments, which reads every entry from its files.
func openLog(fsys storage.FS, n int, syncs *storage.SyncLimit) (*storage.Log, error) {
	return storage.Open(storage.Config{FS: fsys, Dir: fmt.Sprint("logs/", n), Partition: uint64(n), SegmentBytes: 4 << 10, HotBytes: -1, Syncs: syncs})
}

func payload(log int, i storage.Index) []byte {
	return bytes.Repeat([]byte{byte(log + 1), byte(i)}, 700)
}

func appendTo(l *storage.Log, log int) error {
	i := l.Bounds().Last + 1
	return l.Append([]storage.Entry{{Index: i, Term: 1, Records: 1, Payload: payload(log, i)}}, i-1)
}

// holds returns an error unless the log has its entries up to last.
func holds(l *storage.Log, log int, last storage.Index) error {
	for i := storage.Index(1); i <= last; i++ {
		if e, err := l.Entry(i); err != nil || !bytes.Equal(e.Payload, payload(log, i)) {
			return fmt.Errorf("log %d lacks entry %d: %v", log, i, err)
		}
	}
	return nil
}

// Logs write and read at the same time. Either the limit of the cache or that of the process is far below their number.
func TestManyLogsFewDescriptors(t *testing.T) {
	for _, c := range []struct{ limit, room int }{{1, 1000}, {12, 1000}, {1000, 3}} {
		t.Run(fmt.Sprintf("limit=%d/room=%d", c.limit, c.room), func(t *testing.T) {
			p, syncs := newProcess(int64(c.room)), storage.NewSyncLimit(2)
			cache := p.cache(t, c.limit)
			var logs sync.WaitGroup
			for n := range 40 {
				logs.Go(func() {
					l, err := openLog(cache, n, syncs)
					if err != nil {
						t.Error(err)
						return
					}
					var readers sync.WaitGroup
					for i := storage.Index(1); i <= 7 && err == nil; i++ {
						err = appendTo(l, n)
						readers.Go(func() {
							if err := holds(l, n, i); err != nil {
								t.Error(err)
							}
						})
					}
					readers.Wait()
					if err := errors.Join(err, l.Close()); err != nil {
						t.Error(err)
					}
				})
			}
			logs.Wait()
			if most := p.most.Load(); most > int64(c.limit) {
				t.Errorf("%d files were open", most)
			}
			if p.open.Load() != 0 || len(cache.slots) != 0 || p.closedUnsynced.Load() != 0 {
				t.Errorf("%d files are open, %d are busy, and %d were closed before their sync", p.open.Load(), len(cache.slots), p.closedUnsynced.Load())
			}
		})
	}
}

func TestOnlySyncedFilesLoseTheirDescriptors(t *testing.T) {
	p := newProcess(1000)
	c := p.cache(t, 8)
	f := create(t, c, "written")
	_, err := f.WriteVAt([][]byte{{1}}, 0)
	check(t, err)
	for n := range 20 {
		create(t, c, fmt.Sprint("before", n))
	}
	if p.closedUnsynced.Load() != 0 {
		t.Fatal("the file lost its descriptor between the write and the sync")
	}
	check(t, f.Sync())
	for n := range 20 {
		create(t, c, fmt.Sprint("after", n))
	}
	if f.(*file).handle != nil {
		t.Error("the idle file has kept its descriptor")
	}
}

func TestCool(t *testing.T) {
	p := newProcess(1000)
	c := p.cache(t, 100)
	create(t, c, "idle")
	used, written := create(t, c, "used"), create(t, c, "written")
	_, err := written.WriteAt([]byte{1}, 0)
	check(t, err)
	for i, want := range []int64{3, 2, 2} {
		_, err := used.Size()
		check(t, err)
		if c.Cool(); p.open.Load() != want {
			t.Errorf("after call %d, %d files are open", i+1, p.open.Load())
		}
	}
}

func TestFailedSyncOutlastsTheDescriptor(t *testing.T) {
	p := newProcess(1000)
	c := p.cache(t, 1)
	f := create(t, c, "a")
	_, err := f.WriteAt([]byte{1}, 0)
	check(t, err)
	p.Fault = func(crashfs.Op, string) error { return syscall.EIO }
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	p.Fault = nil
	create(t, c, "b")
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Errorf("the sync on a new descriptor returns %v", err)
	}
}

func TestAppendWaitsForDescriptor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, starved := newProcess(1000), make(chan error, 1)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c := New(ctx, p, func() int { return 1 }, func(err error) { starved <- err })
		l, err := openLog(c, 0, nil)
		check(t, err)
		appended := make(chan error)
		starve := func() {
			p.room.Store(0)
			c.Cool()
			c.Cool()
			go func() { appended <- appendTo(l, 0) }()
			<-starved
		}
		for range 5 { // some begin a segment
			starve()
			p.room.Store(1)
			check(t, <-appended)
		}
		check(t, holds(l, 0, 5))
		starve()
		stop()
		if err := <-appended; !errors.Is(err, syscall.EMFILE) {
			t.Errorf("after the stop: %v", err)
		}
	})
}

func TestFailedOpenIsNoDamage(t *testing.T) {
	p := newProcess(1000)
	c := p.cache(t, 1)
	l, err := openLog(c, 0, nil)
	check(t, err)
	check(t, appendTo(l, 0))
	create(t, c, "other")
	p.refuse = syscall.ENOMEM
	if _, err := l.Entry(1); !errors.Is(err, syscall.ENOMEM) || errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("the read returns %v", err)
	}
	p.refuse = nil
	check(t, holds(l, 0, 1))
}

// lostInCrashes lets three logs take turns on one descriptor, and cuts the power at each step. It returns the first acknowledged entry that is
// missing afterwards.
func lostInCrashes(t *testing.T, syncLies bool) error {
	for stop := 1; ; stop++ {
		p := newProcess(1000)
		p.StopAt, p.SyncLies = stop, syncLies
		c := p.cache(t, 1)
		var logs [3]*storage.Log
		var acked [3]storage.Index
		var err error
		for n := 0; n < 5*len(logs) && err == nil; n++ {
			at := n % len(logs)
			if logs[at] == nil {
				logs[at], err = openLog(c, at, nil)
			} else if err = appendTo(logs[at], at); err == nil {
				acked[at]++
			}
		}
		for seed := range uint64(4) {
			image := p.Image(seed)
			for n, last := range acked {
				l, err := openLog(image, n, nil)
				if err == nil {
					err = errors.Join(holds(l, n, last), l.Close())
				}
				if err != nil {
					return fmt.Errorf("step %d, seed %d: %w", stop, seed, err)
				}
			}
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, crashfs.ErrStopped) {
			t.Fatal(err)
		}
	}
}

func TestCrash(t *testing.T) {
	check(t, lostInCrashes(t, false))
	if lostInCrashes(t, true) == nil {
		t.Error("nothing is lost without syncs either")
	}
}
