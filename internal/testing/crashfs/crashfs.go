// Package crashfs is a file system in memory for crash tests. For every byte
// and every name it knows whether it would survive a power cut at this moment.
//
// It promises only what storage.FS promises:
//
//   - Written bytes and changed lengths are durable only after Sync of the file. Until then, a power cut keeps or loses
//     each 512-byte sector of each write independently.
//   - A created, renamed or removed file, or a new directory, is durable only after SyncDir of the directory that holds
//     the (new) name. Until then, a power cut keeps or loses each such change independently, unless it depends on
//     another one. A rename is atomic.
//   - After a failed Sync, the bytes written before it are lost, whatever later Syncs report (as on ext4).
//
// A test runs a program on an FS and stops it at a step of its choice (StopAt). Then it asks for images of what a power
// cut would leave (Image), or continues as if only the process had died (Revive).
package crashfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/storage"
)

// ErrStopped is returned by every call after the FS has stopped.
var ErrStopped = errors.New("crashfs: stopped")

// sector is the number of bytes that a disk writes completely or not at all.
const sector = 512

// Op names a kind of call for Fault and Trace.
type Op string

// These calls change something. Each is one step.
const (
	OpCreate   Op = "create"
	OpWrite    Op = "write"
	OpSync     Op = "sync"
	OpTruncate Op = "truncate"
	OpRename   Op = "rename"
	OpRemove   Op = "remove"
	OpMkdir    Op = "mkdir"
	OpSyncDir  Op = "syncdir"
)

// FS is a storage.FS. Set the exported fields before use.
type FS struct {
	// StopAt stops the FS at that step, counted from 1. The change of that step may or may
	// not survive. Its call and every later one return ErrStopped. 0 never stops the FS.
	StopAt int

	// SyncLies and SyncDirLies make Sync and SyncDir do nothing and report success.
	SyncLies, SyncDirLies bool

	// Fault, if set, is called before each step. If it returns an error, the step is not done and the caller gets the
	// error.
	Fault func(op Op, name string) error

	// ReadFault, if set, is called before each read of n bytes at pos.
	ReadFault func(name string, pos int64, n int) error

	// Trace, if set, is called for each step.
	Trace func(step int, op Op, name string)

	mu      sync.Mutex
	steps   int
	stopped bool
	names   map[string]*inode // as processes see them; nil for a directory
	durable map[string]*inode // the names that certainly survive a power cut
	pending []change          // changes to names that may be lost, oldest first
}

// inode is the contents of a file.
type inode struct {
	data    contents // as processes see it
	durable contents
	pending []write // writes since the last Sync
}

// newInode returns a file whose bytes are all durable. Nobody may change b afterwards.
func newInode(b []byte) *inode {
	return &inode{data: contents{b: b, shared: true}, durable: contents{b: b, shared: true}}
}

// contents are the bytes of a file. Images share them until one of them writes, because most files of an image are only
// read.
type contents struct {
	b      []byte
	shared bool // others have b too, so it must not change
}

// share returns contents with the same bytes.
func (c *contents) share() contents {
	c.shared = true
	return *c
}

// apply makes a write.
func (c *contents) apply(w write) {
	if c.shared {
		*c = contents{b: slices.Clone(c.b)}
	}
	if w.data == nil {
		c.b = resize(c.b, w.pos)
		return
	}
	c.b = resize(c.b, max(int64(len(c.b)), w.pos+int64(len(w.data))))
	copy(c.b[w.pos:], w.data)
}

// write is a change to the bytes of an inode or, if data is nil, to its length.
type write struct {
	pos  int64
	data []byte
}

// change is a change to names.
type change struct {
	op       Op
	name, to string
	node     *inode
}

// New returns an empty file system.
func New() *FS {
	return &FS{names: map[string]*inode{".": nil}, durable: map[string]*inode{".": nil}}
}

// Steps returns the number of steps so far.
func (f *FS) Steps() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.steps
}

// Revive lets a stopped FS continue, as after the death of the process.
// Everything that was written is visible, but no more durable than before.
func (f *FS) Revive() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopped = false
	f.StopAt = 0
	f.steps = 0
}

// Image returns what a power cut at this moment may leave. Seed 0 loses everything that
// is not durable, and seed 1 keeps everything. Other seeds decide for each change.
func (f *FS) Image(seed uint64) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	rng := rand.New(rand.NewPCG(seed, 0x7469646577697265))
	likely := rng.Float64()
	keep := func() bool { return rng.Float64() < likely }
	switch seed {
	case 0:
		keep = func() bool { return false }
	case 1:
		keep = func() bool { return true }
	}
	image := New()
	names := maps.Clone(f.durable)
	for _, c := range f.pending {
		if keep() {
			c.apply(names)
		}
	}
	// Use a fixed order, so that a seed gives the same result each time.
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if node := names[name]; node == nil {
			image.names[name] = nil
		} else if _, ok := names[path.Dir(name)]; ok {
			image.names[name] = newInode(node.image(keep))
		}
	}
	image.durable = maps.Clone(image.names)
	return image
}

// write changes the file, but not durably.
func (n *inode) write(w write) {
	n.data.apply(w)
	n.pending = append(n.pending, w)
}

// image returns the bytes that a power cut leaves.
func (n *inode) image(keep func() bool) []byte {
	data := n.durable.share()
	for _, w := range n.pending {
		if w.data == nil {
			if keep() {
				data.apply(w)
			}
			continue
		}
		whole := keep()
		for from := int64(0); from < int64(len(w.data)); {
			to := min(from+sector-(w.pos+from)%sector, int64(len(w.data)))
			if whole && keep() || keep() {
				data.apply(write{pos: w.pos + from, data: w.data[from:to]})
			}
			from = to
		}
	}
	return data.b
}

func resize(b []byte, n int64) []byte {
	if n <= int64(len(b)) {
		return b[:n]
	}
	more := int(n) - len(b)
	if int(n) > cap(b) { // many small files grow block by block, and append would reserve only a quarter more
		b = slices.Grow(b, max(more, min(len(b), 1<<20)))
	}
	return append(b, make([]byte, more)...)
}

// apply makes the change in names, if it is possible there.
func (c change) apply(names map[string]*inode) {
	switch c.op {
	case OpCreate, OpMkdir:
		_, parent := names[path.Dir(c.name)]
		if _, taken := names[c.name]; parent && !taken {
			names[c.name] = c.node
		}
	case OpRename:
		_, parent := names[path.Dir(c.to)]
		if n, ok := names[c.name]; ok && n == c.node && parent {
			delete(names, c.name)
			names[c.to] = n
		}
	case OpRemove:
		if n, ok := names[c.name]; ok && n == c.node {
			delete(names, c.name)
		}
	}
}

// before reports whether c, which was made earlier than d, must survive if d survives.
func (c change) before(d change) bool {
	return c.node != nil && c.node == d.node || c.name == d.name || c.name == d.to ||
		c.to != "" && (c.to == d.name || c.to == d.to)
}

// dir returns the directory whose sync makes the change durable.
func (c change) dir() string {
	if c.op == OpRename {
		return path.Dir(c.to)
	}
	return path.Dir(c.name)
}

// step counts a step. If done is false, the caller must return err and change nothing. Otherwise the caller must make
// the change and then return err, which is ErrStopped at the step where the FS stops.
func (f *FS) step(op Op, name string) (done bool, err error) {
	if f.stopped {
		return false, ErrStopped
	}
	if f.Fault != nil {
		if err := f.Fault(op, name); err != nil {
			return false, &fs.PathError{Op: string(op), Path: name, Err: err}
		}
	}
	f.steps++
	if f.Trace != nil {
		f.Trace(f.steps, op, name)
	}
	if f.steps == f.StopAt {
		f.stopped = true
		return true, ErrStopped
	}
	return true, nil
}

func (f *FS) change(c change) {
	c.apply(f.names)
	f.pending = append(f.pending, c)
}

func failed(op Op, name string, err error) error {
	return &fs.PathError{Op: string(op), Path: name, Err: err}
}

// Create implements storage.FS.
func (f *FS) Create(name string) (storage.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, taken := f.names[name]; taken && !f.stopped {
		return nil, failed(OpCreate, name, fs.ErrExist)
	}
	if _, parent := f.names[path.Dir(name)]; !parent && !f.stopped {
		return nil, failed(OpCreate, name, fs.ErrNotExist)
	}
	done, err := f.step(OpCreate, name)
	if !done {
		return nil, err
	}
	n := &inode{}
	f.change(change{op: OpCreate, name: name, node: n})
	return &file{fs: f, node: n, name: name}, err
}

// Open implements storage.FS.
func (f *FS) Open(name string) (storage.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, ErrStopped
	}
	n := f.names[name]
	if n == nil {
		return nil, failed("open", name, fs.ErrNotExist)
	}
	return &file{fs: f, node: n, name: name}, nil
}

// Rename implements storage.FS.
func (f *FS) Rename(old, new string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.names[old]
	if _, parent := f.names[path.Dir(new)]; !f.stopped && (n == nil || !parent) {
		return failed(OpRename, old, fs.ErrNotExist)
	}
	done, err := f.step(OpRename, new)
	if done {
		f.change(change{op: OpRename, name: old, to: new, node: n})
	}
	return err
}

// Remove implements storage.FS.
func (f *FS) Remove(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, ok := f.names[name]
	if !ok && !f.stopped {
		return failed(OpRemove, name, fs.ErrNotExist)
	}
	if n == nil && !f.stopped && len(f.list(name)) > 0 {
		return failed(OpRemove, name, errors.New("directory not empty"))
	}
	done, err := f.step(OpRemove, name)
	if done {
		f.change(change{op: OpRemove, name: name, node: n})
	}
	return err
}

func (f *FS) list(dir string) []string {
	var names []string
	for name := range f.names {
		if name != "." && path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names
}

// List implements storage.FS.
func (f *FS) List(dir string) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, ErrStopped
	}
	if n, ok := f.names[dir]; !ok || n != nil {
		return nil, failed("list", dir, fs.ErrNotExist)
	}
	return f.list(dir), nil
}

// Size implements storage.FS.
func (f *FS) Size(name string) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return 0, ErrStopped
	}
	n := f.names[name]
	if n == nil {
		return 0, failed("stat", name, fs.ErrNotExist)
	}
	return int64(len(n.data.b)), nil
}

// MkdirAll implements storage.FS.
func (f *FS) MkdirAll(dir string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := ""
	for part := range strings.SplitSeq(dir, "/") {
		at = path.Join(at, part)
		if _, ok := f.names[at]; ok {
			continue
		}
		done, err := f.step(OpMkdir, at)
		if done {
			f.change(change{op: OpMkdir, name: at})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// SyncDir implements storage.FS.
func (f *FS) SyncDir(dir string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := f.step(OpSyncDir, dir); err != nil {
		return err
	}
	if f.SyncDirLies {
		return nil
	}
	// The journal keeps the order of the changes to each file and to each name. So a durable change makes all earlier
	// ones durable too.
	certain := make([]bool, len(f.pending))
	for i, c := range f.pending {
		certain[i] = c.dir() == dir
	}
	for i := len(f.pending) - 1; i >= 0; i-- {
		for j := range i {
			certain[j] = certain[j] || certain[i] && f.pending[j].before(f.pending[i])
		}
	}
	var rest []change
	for i, c := range f.pending {
		if certain[i] {
			c.apply(f.durable)
		} else {
			rest = append(rest, c)
		}
	}
	f.pending = rest
	return nil
}

// Space implements storage.FS.
func (f *FS) Space() (free, total int64, err error) { return 1 << 40, 1 << 40, nil }

// Close implements storage.FS.
func (f *FS) Close() error { return nil }

// ReadFile returns a copy of a file's bytes, as processes see them.
func (f *FS) ReadFile(name string) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := f.names[name]; n != nil {
		return slices.Clone(n.data.b)
	}
	return nil
}

// WriteFile replaces a file's bytes, durably and without counting a step. Tests use it to damage files.
func (f *FS) WriteFile(name string, data []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.names[name]
	if n == nil {
		n = &inode{}
		f.names[name], f.durable[name] = n, n
	}
	*n = *newInode(slices.Clone(data))
}

// Delete removes a file, durably and without counting a step.
func (f *FS) Delete(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.names, name)
	delete(f.durable, name)
}

// Files returns the names of all files.
func (f *FS) Files() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var names []string
	for name, n := range f.names {
		if n != nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// file is an open file.
type file struct {
	fs   *FS
	node *inode
	name string
}

func (h *file) ReadAt(b []byte, pos int64) (int, error) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if h.fs.stopped {
		return 0, ErrStopped
	}
	if h.fs.ReadFault != nil {
		if err := h.fs.ReadFault(h.name, pos, len(b)); err != nil {
			return 0, failed("read", h.name, err)
		}
	}
	if pos >= int64(len(h.node.data.b)) {
		return 0, io.EOF
	}
	n := copy(b, h.node.data.b[pos:])
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (h *file) WriteAt(b []byte, pos int64) (int, error) { return h.WriteVAt([][]byte{b}, pos) }

func (h *file) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	done, err := h.fs.step(OpWrite, h.name)
	if !done {
		return 0, err
	}
	b := slices.Concat(buffers...)
	if len(b) == 0 {
		return 0, err
	}
	h.node.write(write{pos: pos, data: b})
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

func (h *file) Sync() error {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	done, err := h.fs.step(OpSync, h.name)
	if !done {
		if !h.fs.stopped {
			h.node.pending = nil // the kernel marks the pages clean and never writes them
		}
		return err
	}
	if err != nil || h.fs.SyncLies {
		return err
	}
	for _, w := range h.node.pending {
		h.node.durable.apply(w)
	}
	h.node.pending = nil
	return nil
}

func (h *file) Truncate(size int64) error {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	done, err := h.fs.step(OpTruncate, h.name)
	if !done {
		return err
	}
	h.node.write(write{pos: size})
	return err
}

func (h *file) Size() (int64, error) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if h.fs.stopped {
		return 0, ErrStopped
	}
	return int64(len(h.node.data.b)), nil
}

// Map returns a copy, which does not show later writes.
func (h *file) Map() (storage.Mapping, error) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if h.fs.stopped {
		return nil, ErrStopped
	}
	return copied(slices.Clone(h.node.data.b)), nil
}

func (h *file) Close() error { return nil }

// String returns a description with the file's name.
func (h *file) String() string { return fmt.Sprintf("crashfs file %s", h.name) }

type copied []byte

func (c copied) Bytes() []byte { return c }
func (c copied) Unmap() error  { return nil }
