package raft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// timeout is how long a test waits for an event. No test waits that long unless something is broken.
const timeout = 2 * time.Minute

// testNode is the directory of one node, with the files that are open in it.
type testNode struct {
	tb     testing.TB
	dir    string
	fs     *faultFS
	stable *StableStore // only with onDisk
	kept   *memoryBox   // the votes without onDisk
	votes  *faultBox
	log    *storage.Log
	fatal  chan error
	config func(*storage.Config)

	// onDisk makes the node sync its log and keep its votes in files. Otherwise it does not wait for the disk. No test here cuts the
	// power, so the log has the same contents.
	onDisk bool
}

func newNode(tb testing.TB) *testNode {
	n := &testNode{tb: tb, dir: tb.TempDir(), kept: new(memoryBox), votes: new(faultBox), fatal: make(chan error, 1)}
	_, n.onDisk = tb.(*testing.B)
	tb.Cleanup(n.close)
	return n
}

// open opens the log and the stable store.
func (n *testNode) open() {
	n.tb.Helper()
	base, err := storage.OSFS(n.dir)
	must(n.tb, err)
	n.fs = &faultFS{FS: base, flushes: n.onDisk}
	cfg := storage.Config{FS: n.fs, Dir: "partitions/1", Partition: 1}
	if n.config != nil {
		n.config(&cfg)
	}
	n.log, err = storage.Open(cfg)
	must(n.tb, err)
	if !n.onDisk {
		n.votes = &faultBox{Box: n.kept}
		return
	}
	n.stable, err = OpenStable(filepath.Join(n.dir, "stable.db"), StableOptions{})
	must(n.tb, err)
	n.votes = &faultBox{Box: n.stable.files}
}

func (n *testNode) close() {
	if n.log != nil {
		n.log.Close()
		n.fs.FS.Close()
		n.log = nil
	}
	if n.stable != nil {
		n.stable.Close()
		n.stable = nil
	}
}

// copyKilled copies a node while it is in use, as a kill at this moment would leave it. It blocks writes to the log meanwhile.
func (n *testNode) copyKilled() *testNode {
	n.fs.writes.Lock()
	defer n.fs.writes.Unlock()
	return n.copyTo()
}

// copyTo copies the node's files, as a kill would leave them, into a new node.
func (n *testNode) copyTo() *testNode {
	n.tb.Helper()
	c := newNode(n.tb)
	c.config = n.config
	c.onDisk = n.onDisk
	n.votes.writes.Lock()
	defer n.votes.writes.Unlock()
	c.kept.record.Store(n.kept.record.Load())
	err := filepath.WalkDir(n.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(n.dir, path)
		if err != nil {
			return err
		}
		to := filepath.Join(c.dir, rel)
		if d.IsDir() {
			return os.MkdirAll(to, 0o755)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(to, b, 0o600)
	})
	must(n.tb, err)
	return c
}

// damage flips bytes on disk, from the middle of the payload of one entry to the middle of another, or only in one.
func (n *testNode) damage(from, to []byte) {
	n.tb.Helper()
	found := false
	must(n.tb, filepath.WalkDir(n.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".seg") {
			return err
		}
		b, err := os.ReadFile(path)
		must(n.tb, err)
		if first, last := bytes.Index(b, from), bytes.Index(b, to); first >= 0 && last >= 0 {
			for i := first + len(from)/2; i <= last+len(to)/2; i++ {
				b[i] ^= 1
			}
			found = true
			must(n.tb, os.WriteFile(path, b, 0o600))
		}
		return nil
	}))
	if !found {
		n.tb.Fatal("the entry was not found on disk")
	}
}

// group returns the term and vote of group 1.
func (n *testNode) group() *Stable {
	n.tb.Helper()
	s, err := ballots.OpenStable(n.votes, 1)
	must(n.tb, err)
	return s
}

// testPartition is a partition with the answers that it gave.
type testPartition struct {
	*Partition
	node    *testNode
	answers chan []*Pending // copies of the slices passed to Committed
}

func (n *testNode) partition(change ...func(*PartitionConfig)) *testPartition {
	n.tb.Helper()
	p := &testPartition{node: n, answers: make(chan []*Pending, 1<<12)}
	cfg := PartitionConfig{
		ID: 1, Server: "1.1", Log: n.log, Stable: n.group(),
		Fatal:     func(err error) { n.fatal <- err },
		Committed: func(done []*Pending) { p.answers <- append([]*Pending(nil), done...) },
	}
	for _, c := range change {
		c(&cfg)
	}
	var err error
	p.Partition, err = StartPartition(cfg)
	must(n.tb, err)
	return p
}

// lead waits until the partition accepts publishes.
func (p *testPartition) lead() *testPartition {
	p.node.tb.Helper()
	wait(p.node.tb, p.Leading(), "leadership")
	return p
}

// take waits for the answers to n batches.
func (p *testPartition) take(n int) []*Pending {
	p.node.tb.Helper()
	var out []*Pending
	deadline := time.After(timeout)
	for len(out) < n {
		select {
		case done := <-p.answers:
			out = append(out, done...)
		case <-deadline:
			p.node.tb.Fatalf("%d of %d batches were answered", len(out), n)
		}
	}
	return out
}

// publish publishes one batch and waits for its answer.
func (p *testPartition) publish(pend *Pending, b []byte) *Pending {
	p.node.tb.Helper()
	must(p.node.tb, p.Publish(pend, b))
	got := p.take(1)
	if len(got) != 1 || got[0] != pend {
		p.node.tb.Fatalf("answered %d batches, not the one published", len(got))
	}
	return pend
}

// batch returns bytes that depend on the producer and the sequence. They begin with the size and checksum of a batch.
func batch(producer, sequence uint64, size int) []byte {
	b := make([]byte, max(size, 24))
	binary.LittleEndian.PutUint32(b, uint32(len(b)-4))
	binary.LittleEndian.PutUint64(b[8:], producer)
	binary.LittleEndian.PutUint64(b[16:], sequence)
	for i := 24; i < len(b); i++ {
		b[i] = byte(i)
	}
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	return b
}

// sealed returns a data entry with one batch for each of the counts, all of one producer.
func sealed(term storage.Term, number, follows uint64, counts ...uint32) []byte {
	b := make([]byte, entryfmt.HeaderBytes)
	h := entryfmt.Header{Kind: entryfmt.KindData, Term: term, Number: number, Follows: follows, Batches: uint32(len(counts)), Time: int64(number)}
	for _, c := range counts {
		b = append(b, batch(9, number, 24)...)
		h.Records += c
	}
	h.Region = uint32(len(b) - entryfmt.HeaderBytes)
	sequence := number * 1000
	for _, c := range counts {
		b = entryfmt.AppendDescriptor(b, Descriptor{Producer: 9, Epoch: 2, Sequence: sequence, Count: c})
		sequence += uint64(c)
	}
	h.Put(b)
	return b
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// simulate runs a test whose timers need no real time.
func simulate(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		// Simulated time begins in 2000, and a log measures its writes from the real start of the process.
		pass(100 * 365 * 24 * time.Hour)
		test(t)
	})
}

func wait(tb testing.TB, ch <-chan struct{}, what string) {
	tb.Helper()
	select {
	case <-ch:
	case <-time.After(timeout):
		tb.Fatalf("timeout while waiting for %s", what)
	}
}

func wantErr(tb testing.TB, err, want error) {
	tb.Helper()
	if !errors.Is(err, want) {
		tb.Fatalf("got %v, want %v", err, want)
	}
}

// memoryBox is a ballots.Box for one group.
type memoryBox struct{ record atomic.Pointer[[]byte] }

func (b *memoryBox) Load(uint64) []byte {
	if record := b.record.Load(); record != nil {
		return *record
	}
	return nil
}

func (b *memoryBox) Store(_ uint64, record []byte) error {
	b.record.Store(new(bytes.Clone(record)))
	return nil
}

// faultBox can make the writes of terms and votes fail or wait.
type faultBox struct {
	ballots.Box
	before atomic.Pointer[func() error] // called before each write, if set
	writes sync.RWMutex                 // read-locked during every write
}

func (b *faultBox) Store(group uint64, record []byte) error {
	if before := b.before.Load(); before != nil {
		if err := (*before)(); err != nil {
			return err
		}
	}
	b.writes.RLock()
	defer b.writes.RUnlock()
	return b.Box.Store(group, record)
}

// faultFS is a file system that counts syncs and can make them fail or wait.
type faultFS struct {
	storage.FS
	flushes  bool // syncs reach the disk
	syncs    atomic.Int64
	mu       sync.Mutex
	failSync error
	hold     chan struct{} // if not nil, syncs wait until it is closed
	held     chan struct{} // gets a value for each sync that waits
	writes   sync.RWMutex  // read-locked during every write
}

// realSyncs is for tests whose goroutines must meet while a write is in progress.
func realSyncs(c *storage.Config) { c.FS.(*faultFS).flushes = true }

var errDisk = errors.New("disk broken")

func (f *faultFS) breakSync() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failSync = errDisk
}

// holdSync makes every sync wait until release is called. held gets a value for each sync that waits.
func (f *faultFS) holdSync() (held <-chan struct{}, release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	hold := make(chan struct{})
	f.hold, f.held = hold, make(chan struct{}, 1024)
	return f.held, func() {
		f.mu.Lock()
		f.hold = nil
		f.mu.Unlock()
		close(hold)
	}
}

func (f *faultFS) sync() error {
	f.syncs.Add(1)
	f.mu.Lock()
	hold, held, err := f.hold, f.held, f.failSync
	f.mu.Unlock()
	if hold != nil {
		held <- struct{}{}
		<-hold
	}
	return err
}

func (f *faultFS) Create(name string) (storage.File, error) {
	f.writes.RLock()
	defer f.writes.RUnlock()
	file, err := f.FS.Create(name)
	if err != nil {
		return nil, err
	}
	return &faultFile{File: file, fs: f}, nil
}

func (f *faultFS) Open(name string) (storage.File, error) {
	file, err := f.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return &faultFile{File: file, fs: f}, nil
}

type faultFile struct {
	storage.File
	fs *faultFS
}

func (f *faultFile) Sync() error {
	if err := f.fs.sync(); err != nil || !f.fs.flushes {
		return err
	}
	return f.File.Sync()
}

func (f *faultFS) SyncDir(dir string) error {
	if !f.flushes {
		return nil
	}
	return f.FS.SyncDir(dir)
}

func (f *faultFS) Rename(old, new string) error {
	f.writes.RLock()
	defer f.writes.RUnlock()
	return f.FS.Rename(old, new)
}

func (f *faultFS) Remove(name string) error {
	f.writes.RLock()
	defer f.writes.RUnlock()
	return f.FS.Remove(name)
}

func (f *faultFile) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	f.fs.writes.RLock()
	defer f.fs.writes.RUnlock()
	return f.File.WriteVAt(buffers, pos)
}

func (f *faultFile) WriteAt(b []byte, pos int64) (int, error) {
	f.fs.writes.RLock()
	defer f.fs.writes.RUnlock()
	return f.File.WriteAt(b, pos)
}

func (f *faultFile) Truncate(size int64) error {
	f.fs.writes.RLock()
	defer f.fs.writes.RUnlock()
	return f.File.Truncate(size)
}
