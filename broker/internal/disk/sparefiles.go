package disk

import (
	"errors"
	"io/fs"
	"path"
	"strconv"

	"github.com/tidewire/tidewire/storage"
)

// XFS creates a file only while directoryDraw is free, and another program may take that before the reserve has it back.
// A rename needs no space. So there the reserve also has empty files, which become the new files of a full disk.
const (
	spareDir   = "reserve.files"
	spareFiles = reserveBytes / leastDraw // as many as the reserve can fill
)

// create is FS.Create. On a full disk it takes a spare file, or else borrows space.
func (r *reserve) create(name string) (f storage.File, err error) {
	if f, err = r.fs.Create(name); !r.needed(err) {
		return f, err
	}
	if r.takeSpare(name) {
		return r.fs.Open(name)
	}
	err = r.lendAfter(err, func() (err error) { f, err = r.fs.Create(name); return err })
	return f, err
}

// takeSpare renames a spare file to name, unless that exists.
func (r *reserve) takeSpare(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	spares, _ := r.fs.List(spareDir) // without the directory, there are none
	if _, err := r.fs.Size(name); len(spares) == 0 || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	r.hasSpares = false
	return r.fs.Rename(path.Join(spareDir, spares[0]), name) == nil
}

// makeSpares creates the missing spare files, if the file system needs them. A crash may lose them.
func (r *reserve) makeSpares() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if fsys, ok := r.fs.(interface{ IsXFS() bool }); r.hasSpares || !ok || !fsys.IsXFS() {
		r.hasSpares = true
		return nil
	}
	if err := r.fs.MkdirAll(spareDir); err != nil {
		return err
	}
	for i := range spareFiles {
		if f, err := r.fs.Create(path.Join(spareDir, strconv.Itoa(i))); err == nil {
			_ = f.Close() // nothing was written
		} else if !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	r.hasSpares = true
	return nil
}
