package disk

import "github.com/tidewire/tidewire/storage"

// reserveFS is a file system that retries a change with space from the reserve (reserve.go) if the disk is full. It
// never retries a sync.
type reserveFS struct {
	storage.FS
	reserve *reserve
}

// withoutReserve returns a view of the directory that does not use the reserve. It is for files that the node writes
// often, and can do without.
func (d *Dir) withoutReserve() *Dir {
	if d.reserve != nil {
		return &Dir{Dir: d.Dir, Fs: timedFS{FS: d.reserve.fs, stalls: &d.Stalls}}
	}
	return d
}

func (r reserveFS) Create(name string) (storage.File, error) {
	f, err := r.reserve.create(name)
	if err != nil {
		return nil, err
	}
	return &reserveUser{File: f, reserve: r.reserve}, nil
}

func (r reserveFS) Open(name string) (storage.File, error) {
	f, err := r.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return &reserveUser{File: f, reserve: r.reserve}, nil
}

func (r reserveFS) Rename(old, new string) error {
	return r.reserve.retryDirChange(func() error { return r.FS.Rename(old, new) })
}

func (r reserveFS) Remove(name string) error {
	return r.reserve.retryDirChange(func() error { return r.FS.Remove(name) })
}

func (r reserveFS) MkdirAll(dir string) error {
	return r.reserve.retryDirChange(func() error { return r.FS.MkdirAll(dir) })
}

// reserveUser is a file of a reserveFS.
type reserveUser struct {
	storage.File
	reserve *reserve
}

func (f *reserveUser) WriteAt(b []byte, pos int64) (n int, err error) {
	err = f.reserve.retry(func() error {
		n, err = f.File.WriteAt(b, pos)
		return err
	})
	return n, err
}

func (f *reserveUser) WriteVAt(buffers [][]byte, pos int64) (n int, err error) {
	err = f.reserve.retry(func() error {
		n, err = f.File.WriteVAt(buffers, pos)
		return err
	})
	return n, err
}

func (f *reserveUser) Truncate(size int64) error {
	return f.reserve.retry(func() error { return f.File.Truncate(size) })
}
