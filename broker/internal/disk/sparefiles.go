package disk

import (
	"errors"
	"io/fs"
	"path"
	"strconv"

	"github.com/tidewire/tidewire/storage"
)

// XFS creates a file only while directoryDraw bytes are free. If the reserve frees that much, another program may take
// it before the reserve has it back. But a rename needs no space. So on XFS the reserve includes empty spare files, and
// on a full disk the node renames one of these instead of creating a file.
const (
	spareDir   = "reserve.files"
	spareFiles = ReserveBytes / minDraw // as many as the reserve can fill
)

// create creates a file. On a full disk it uses a spare file, or else space from the reserve.
func (r *reserve) create(name string) (f storage.File, err error) {
	f, err = r.fs.Create(name)
	if !r.needed(err) {
		return f, err
	}
	if r.takeSpare(name) {
		return r.fs.Open(name)
	}
	err = r.retryDirChangeAfter(err, func() (err error) {
		f, err = r.fs.Create(name)
		return err
	})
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
