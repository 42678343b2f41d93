//go:build sim

package sim

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/storage"
)

// mount is a disk as one process sees it. A goroutine cannot be killed, so a crashed process keeps a private copy
// until it has ended.
type mount struct {
	*crashfs.FS
	disk  *Disk
	open  []*file
	dir   string // a real directory, for the files that a node opens without storage.FS
	votes votes
}

// useCopy replaces the files with a copy, also the open ones.
func (m *mount) useCopy() {
	m.FS = m.Image(1)
	for _, f := range m.open {
		if copied, err := m.FS.Open(f.name); err == nil {
			f.File = copied
		}
	}
}

func (m *mount) used() (bytes int64) {
	for _, name := range m.Files() {
		size, _ := m.FS.Size(name)
		bytes += size
	}
	return bytes
}

// change calls do, unless the disk's step before it fails; see step.
func (m *mount) change(op crashfs.Op, name string, grows int64, do func() error) error {
	if err := m.step(op, name, grows); err != nil {
		return &fs.PathError{Op: string(op), Path: name, Err: err}
	}
	return do()
}

func (m *mount) Space() (free, total int64, err error) { return m.disk.free(), diskBytes, nil }

// Size also knows directories and real files, as the file system of a node does.
func (m *mount) Size(name string) (int64, error) {
	size, err := m.FS.Size(name)
	if err == nil {
		return size, nil
	}
	if _, err := m.List(name); err == nil {
		return 4096, nil
	}
	if info, err := os.Stat(filepath.Join(m.dir, name)); err == nil {
		return info.Size(), nil
	}
	return 0, err
}

func (m *mount) Create(name string) (storage.File, error) {
	err := m.change(crashfs.OpCreate, name, 0, func() error {
		_, err := m.FS.Create(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return m.Open(name)
}

func (m *mount) Open(name string) (storage.File, error) {
	inner, err := m.FS.Open(name)
	if err != nil {
		return nil, err
	}
	f := &file{File: inner, mount: m, name: name}
	m.open = append(m.open, f)
	return f, nil
}

func (m *mount) Rename(old, new string) error {
	err := m.change(crashfs.OpRename, new, 0, func() error { return m.FS.Rename(old, new) })
	if err == nil {
		m.renameOpen(new, "")
		m.renameOpen(old, new)
	}
	return err
}

func (m *mount) Remove(name string) error {
	err := m.change(crashfs.OpRemove, name, 0, func() error { return m.FS.Remove(name) })
	if err == nil {
		m.renameOpen(name, "")
	}
	return err
}

// renameOpen gives the open files with the name old the name new, which is empty for a removed file.
func (m *mount) renameOpen(old, new string) {
	for _, f := range m.open {
		if f.name == old {
			f.name = new
		}
	}
}

func (m *mount) MkdirAll(dir string) error {
	return m.change(crashfs.OpMkdir, dir, 0, func() error { return m.FS.MkdirAll(dir) })
}

func (m *mount) SyncDir(dir string) error {
	return m.change(crashfs.OpSyncDir, dir, 0, func() error { return m.FS.SyncDir(dir) })
}

// file is an open file of a mount.
type file struct {
	storage.File
	mount *mount
	name  string // empty after the file was removed
}

func (f *file) WriteAt(b []byte, pos int64) (int, error) { return f.WriteVAt([][]byte{b}, pos) }

func (f *file) WriteVAt(buffers [][]byte, pos int64) (n int, err error) {
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	end := pos
	for _, b := range buffers {
		end += int64(len(b))
	}
	if d := f.mount.disk; d.BytesPerSecond > 0 {
		d.device.take(time.Duration(end-pos) * time.Second / time.Duration(d.BytesPerSecond))
	}
	err = f.mount.change(crashfs.OpWrite, f.name, end-size, func() (err error) {
		n, err = f.File.WriteVAt(buffers, pos)
		return err
	})
	return n, err
}

func (f *file) Sync() error {
	return f.mount.change(crashfs.OpSync, f.name, 0, func() error { return f.File.Sync() })
}

func (f *file) Truncate(size int64) error {
	return f.mount.change(crashfs.OpTruncate, f.name, 0, func() error { return f.File.Truncate(size) })
}

func (f *file) Close() error {
	f.mount.open = slices.DeleteFunc(f.mount.open, func(o *file) bool { return o == f })
	return f.File.Close()
}
