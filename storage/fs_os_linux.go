package storage

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// maxVector is IOV_MAX. The kernel refuses longer vectors.
const maxVector = 1024

// WriteVAt writes with pwritev. It needs several calls if there are more than maxVector buffers, or if the kernel
// writes only a part.
func (o *osFile) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	total := 0
	for len(buffers) > 0 {
		part := buffers[:min(len(buffers), maxVector)]
		n, err := unix.Pwritev(o.fd, part, pos)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return total, os.NewSyscallError("pwritev", err)
		}
		want := 0
		for _, b := range part {
			want += len(b)
		}
		total += n
		pos += int64(n)
		if n == want {
			buffers = buffers[len(part):]
			continue
		}
		// A short write to a file on disk means that the space or a limit is exhausted. The next call returns the error.
		rest, err := o.writeRest(part, n, pos)
		total += rest
		pos += int64(rest)
		if err != nil {
			return total, err
		}
		buffers = buffers[len(part):]
	}
	return total, nil
}

// writeRest writes the rest of part after a short pwritev, which wrote the first done bytes.
func (o *osFile) writeRest(part [][]byte, done int, pos int64) (int, error) {
	total := 0
	for _, b := range part {
		if done >= len(b) {
			done -= len(b)
			continue
		}
		n, err := o.f.WriteAt(b[done:], pos)
		total += n
		pos += int64(n)
		done = 0
		if err != nil {
			return total, err
		}
		if n == 0 && len(b) > 0 {
			return total, io.ErrShortWrite
		}
	}
	return total, nil
}

// Allocate extends the file to size, and takes its space without writing it.
func (o *osFile) Allocate(size int64) error {
	have, err := o.Size()
	if err != nil || have >= size {
		return err
	}
	// Allocate only the new part: XFS needs free space for the whole range, even for blocks that the file already has.
	return os.NewSyscallError("fallocate", unix.Fallocate(o.fd, 0, have, size-have))
}

func (o *osFile) datasync() error {
	for {
		err := unix.Fdatasync(o.fd)
		if err == unix.EINTR { // the call was interrupted before it ran, so no error was lost
			continue
		}
		return os.NewSyscallError("fdatasync", err)
	}
}

// IsXFS reports whether the file system is known to be XFS.
func (o *osFS) IsXFS() bool {
	var st unix.Statfs_t
	return unix.Statfs(o.root.Name(), &st) == nil && st.Type == unix.XFS_SUPER_MAGIC
}

func space(d *os.File) (free, total int64, err error) {
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(d.Fd()), &st); err != nil {
		return 0, 0, fmt.Errorf("statfs: %w", err)
	}
	free, total = blockBytes(&st)
	return free, total, nil
}

// blockBytes returns the free space and the total size in bytes. The kernel counts blocks in units of Frsize. Bsize is
// the best size for a read or write, and on virtiofs it is 256 times as large.
func blockBytes(st *unix.Statfs_t) (free, total int64) {
	size := int64(cmp.Or(st.Frsize, st.Bsize))
	return int64(st.Bavail) * size, int64(st.Blocks) * size
}
