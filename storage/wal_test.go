package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// markIn stores the mark of a WAL in a file. That is one step, so a crash can come before it and after it.
func markIn(fsys *crashfs.FS) func(uint32) error {
	return func(id uint32) error {
		if id == markOf(fsys) {
			return nil
		}
		if err := fsys.SyncDir("elsewhere"); err != nil {
			return err
		}
		fsys.WriteFile("mark", fmt.Append(nil, id))
		return nil
	}
}

func markOf(fsys *crashfs.FS) uint32 {
	id, _ := strconv.ParseUint(string(fsys.ReadFile("mark")), 10, 32)
	return uint32(id)
}

func replay(fsys *crashfs.FS) (storage.Replayed, error) {
	return storage.ReplayWAL(fsys, markOf(fsys), markIn(fsys))
}

// walNode is logs that share a WAL.
type walNode struct {
	fs      *crashfs.FS
	wal     *storage.WAL
	logs    []*storage.Log
	acked   [][][]byte // the payloads of each log
	torn    []int      // the logs for which Open has called Config.Torn
	failure error      // of WALConfig.Failed
}

// openLogs replays the WAL and opens the logs, with a new WAL that is not started.
func openLogs(fsys *crashfs.FS, logs int, walBytes int64) (*walNode, error) {
	n := &walNode{fs: fsys, acked: make([][][]byte, logs)}
	if _, err := replay(fsys); err != nil {
		return nil, err
	}
	n.wal = storage.NewWAL(storage.WALConfig{FS: fsys, FileBytes: walBytes, Mark: markIn(fsys), Failed: func(err error) { n.failure = err }})
	for p := range logs {
		l, err := storage.Open(storage.Config{FS: fsys, Dir: storage.PartitionDir(uint64(p)), Partition: uint64(p), WAL: n.wal,
			HotBytes: -1, KeepCorrupt: true, Torn: func() error { n.torn = append(n.torn, p); return nil }})
		if err != nil {
			return nil, err
		}
		n.logs = append(n.logs, l)
	}
	return n, nil
}

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newWALNode returns logs with one entry each in their segments, and an empty WAL whose active file is wal/1.
func newWALNode(t *testing.T, logs int, walBytes int64) *walNode {
	t.Helper()
	n, err := openLogs(crashfs.New(), logs, walBytes)
	noError(t, err)
	noError(t, n.wal.StartIdle())
	noError(t, n.together(100, n.all()...), n.wal.Checkpoint())
	return n
}

func (n *walNode) all() (logs []int) {
	for p := range n.logs {
		logs = append(logs, p)
	}
	return logs
}

func walText(log, index int) []byte { return fmt.Appendf(nil, "<log %d entry %d>", log, index) }

func (n *walNode) put(log, size int) error {
	i := len(n.acked[log]) + 1
	payload := append(walText(log, i), bytes.Repeat([]byte{'x'}, size)...)
	err := n.logs[log].Append([]storage.Entry{{Index: storage.Index(i), Term: 1, Records: 1, Payload: payload}}, 0)
	if err == nil {
		n.acked[log] = append(n.acked[log], payload)
	}
	return err
}

// together appends to the logs with one write of the WAL.
func (n *walNode) together(size int, logs ...int) error {
	errs, appends := make([]error, len(logs)), make([]func(), len(logs))
	for i, log := range logs {
		appends[i] = func() { errs[i] = n.put(log, size) }
	}
	n.wal.Together(appends...)
	return errors.Join(errs...)
}

// lacking returns the logs that do not return all acknowledged entries. None may return a wrong one.
func (n *walNode) lacking(t *testing.T, logs []*storage.Log) (lacking []int) {
	t.Helper()
	for p, l := range logs {
		for i, want := range n.acked[p] {
			if e, err := l.Entry(storage.Index(i + 1)); err != nil {
				lacking = append(lacking, p)
			} else if !bytes.Equal(e.Payload, want) {
				t.Fatalf("entry %d of log %d is %.40q", i+1, p, e.Payload)
			}
		}
	}
	return slices.Compact(lacking)
}

// restart opens the logs of an image, and checks that they are complete and report no damage.
func (n *walNode) restart(t *testing.T, image *crashfs.FS) *walNode {
	t.Helper()
	after, err := openLogs(image, len(n.logs), 0)
	noError(t, err)
	if lacking := n.lacking(t, after.logs); lacking != nil {
		t.Fatalf("logs %v have lost entries", lacking)
	}
	for _, l := range after.logs {
		if d := l.Recovered().Damaged; d != nil {
			t.Fatal(d[0])
		}
	}
	return after
}

// syncsOf returns the files that do syncs.
func (n *walNode) syncsOf(t *testing.T, do func() error) (names []string) {
	t.Helper()
	n.fs.Trace = func(_ int, op crashfs.Op, name string) {
		if op == crashfs.OpSync || op == crashfs.OpSyncDir {
			names = append(names, name)
		}
	}
	defer func() { n.fs.Trace = nil }()
	noError(t, do())
	return names
}

func segmentOf(log int) string { return fmt.Sprintf("partitions/%d/%020d.seg", log, 1) }

func TestWALSharesOneSync(t *testing.T) {
	n := newWALNode(t, 100, 0)
	for range 3 {
		if got := n.syncsOf(t, func() error { return n.together(1000, n.all()...) }); !slices.Equal(got, []string{"wal/1"}) {
			t.Fatalf("100 appends synced %v", got)
		}
	}
	if lacking := n.lacking(t, n.logs); lacking != nil {
		t.Errorf("logs %v cannot read their buffers", lacking)
	}
	if after := n.restart(t, n.fs.Image(0)); after.torn != nil {
		t.Errorf("logs %v are in doubt", after.torn)
	}
	if got := n.syncsOf(t, n.wal.Checkpoint); len(got) != 101 || n.wal.Stats().Buffered != 0 {
		t.Errorf("a checkpoint made %d syncs, and left %+v", len(got), n.wal.Stats())
	}
	if got := n.syncsOf(t, func() error { return n.put(0, 64<<10) }); !slices.Equal(got, []string{segmentOf(0)}) {
		t.Errorf("a large append synced %v", got)
	}
}

func TestWALNeedsItsSyncs(t *testing.T) {
	for _, lying := range []string{"append", "checkpoint"} {
		n := newWALNode(t, 2, 32<<10)
		n.fs.SyncLies = lying == "append"
		noError(t, n.together(100, 0, 1))
		if lying == "checkpoint" {
			n.fs.Fault = func(_ crashfs.Op, name string) error { n.fs.SyncLies = strings.HasSuffix(name, ".seg"); return nil }
			noError(t, n.wal.Checkpoint())
		}
		after, err := openLogs(n.fs.Image(0), 2, 0)
		if noError(t, err); len(n.lacking(t, after.logs)) != 2 {
			t.Errorf("entries survive without the sync of the %s", lying)
		}
	}
}

// Without checkpoints, the WAL keeps its size and the logs sync their own segments.
func TestWALOverflows(t *testing.T) {
	n := newWALNode(t, 2, 32<<10)
	for i := range 20 {
		noError(t, n.put(i%2, 100))
	}
	if s := n.wal.Stats(); s.Overflows != 8 || len(n.fs.ReadFile("wal/0"))+len(n.fs.ReadFile("wal/1")) != 64<<10 {
		t.Errorf("two files for 6 writes each: %+v", s)
	}
	n.restart(t, n.fs.Image(0))
	if noError(t, n.wal.FreeOlder(), n.put(0, 100)); n.wal.Stats().Overflows != 8 {
		t.Error("the WAL stays full after a checkpoint")
	}
}

func TestWALGrowsUnderLoad(t *testing.T) { synctest.Test(t, testWALGrows) } // a lap takes no time there

func testWALGrows(t *testing.T) {
	for fault, want := range map[error]int64{nil: 3 << 20, syscall.ENOSPC: 2 << 20} {
		n := newWALNode(t, 4, 2<<20)
		for range 6 {
			noError(t, n.together(50<<10, n.all()...))
		}
		writes := 0
		n.fs.Fault = func(op crashfs.Op, name string) error {
			if op == crashfs.OpWrite && name == "wal/1" {
				if writes++; writes == 10 {
					return fault
				}
			}
			return nil
		}
		if noError(t, n.wal.FreeOlder()); n.wal.Stats().Bytes != want {
			t.Errorf("with fault %v: %+v", fault, n.wal.Stats())
		}
		for range 12 {
			noError(t, n.together(50<<10, n.all()...))
		}
		n.restart(t, n.fs.Image(7))
	}
}

func TestWALWaitsForSpace(t *testing.T) {
	n := newWALNode(t, 2, 32<<10)
	n.fs.Fault = func(op crashfs.Op, name string) error {
		if op == crashfs.OpWrite && strings.HasSuffix(name, ".seg") {
			return syscall.ENOSPC
		}
		return nil
	}
	noError(t, n.put(0, 5000))
	if err := n.wal.Checkpoint(); !errors.Is(err, syscall.ENOSPC) || n.failure != nil {
		t.Fatalf("checkpoint: %v; failure: %v", err, n.failure)
	}
	noError(t, n.together(100, 0, 1))
	n.restart(t, n.fs.Image(0))
	n.fs.Fault = nil
	noError(t, n.wal.Checkpoint())
	n.restart(t, n.fs.Image(0))
}

func TestWALErase(t *testing.T) {
	n := newWALNode(t, 2, 32<<10)
	holders := func() []string {
		image := n.fs.Image(0)
		return slices.DeleteFunc(image.Files(), func(name string) bool { return !bytes.Contains(image.ReadFile(name), []byte("<log 0")) })
	}
	for range 9 {
		noError(t, n.together(100, 0, 1))
	}
	if noError(t, n.logs[0].Remove(), n.fs.SyncDir("partitions")); !slices.Equal(holders(), []string{"wal/0", "wal/1"}) {
		t.Fatalf("before the erasure, %v have the records", holders())
	}
	if noError(t, n.put(1, 100), n.wal.Erase()); len(holders()) > 0 {
		t.Errorf("%v have erased records", holders())
	}
	n.acked[0] = nil
	n.restart(t, n.fs.Image(0))
}

func TestWALErasesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := openLogs(crashfs.New(), 1, 32<<10)
		noError(t, err)
		noError(t, n.wal.Start(), n.put(0, 100))
		defer n.wal.Close()
		has := func(name string) bool { return bytes.Contains(n.fs.Image(0).ReadFile(name), walText(0, 1)) }
		if <-time.After(time.Second); !has(segmentOf(0)) || !has("wal/0") { // the clock is virtual
			t.Error("the idle WAL has made no checkpoint, or never had the record")
		}
		if <-time.After(10 * time.Minute); has("wal/0") {
			t.Error("the WAL still has the record")
		}
	})
}

func TestWALConcurrently(t *testing.T) {
	n, err := openLogs(crashfs.New(), 8, 64<<10)
	noError(t, err)
	var all sync.WaitGroup
	for p, l := range n.logs {
		all.Go(func() {
			for i := range 150 {
				err := n.put(p, []int{10, 3000, 300}[i%3])
				_, unread := n.logs[(p+1)%8].Entry(n.logs[(p+1)%8].Bounds().Last)
				switch {
				case p == 0 && i == 5:
					err = errors.Join(err, n.wal.Start())
				case i%50 == p:
					err = errors.Join(err, n.put(p, 70<<10), n.wal.Erase())
				case i == 100-p:
					err = errors.Join(err, l.Roll())
				}
				if err != nil || unread != nil && !errors.Is(unread, storage.ErrNotFound) {
					t.Error(err, unread)
					return
				}
			}
		})
	}
	all.Wait()
	n.restart(t, n.fs.Image(0))
	noError(t, n.wal.Close())
	if _, err := n.fs.List("wal"); !errors.Is(err, fs.ErrNotExist) || markOf(n.fs) != 0 || n.wal.Stats().Syncs == 0 {
		t.Errorf("after Close: %v, mark %d, %+v", n.fs.Files(), markOf(n.fs), n.wal.Stats())
	}
	n.restart(t, n.fs.Image(0))
}
