//go:build !linux

package storage

import (
	"math"
	"os"
)

// WriteVAt writes the buffers one by one. That is slower, but these systems are for development, not for production.
func (o *osFile) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	total := 0
	for _, b := range buffers {
		n, err := o.f.WriteAt(b, pos)
		total += n
		pos += int64(n)
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// datasync calls os.File.Sync, which on darwin also flushes the drive's own cache.
func (o *osFile) datasync() error { return o.f.Sync() }

// space reports a file system without limit, because this package measures free space only on Linux.
func space(*os.File) (free, total int64, err error) { return math.MaxInt64, math.MaxInt64, nil }
