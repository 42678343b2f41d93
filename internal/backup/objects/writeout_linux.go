package objects

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// writeOut waits until the disk has taken the bytes of f. They need not be durable, so it takes less time than a sync.
func writeOut(f *os.File) error {
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	if errors.Is(err, errors.ErrUnsupported) || err == unix.EPERM || err == unix.EINTR { // EPERM: a seccomp filter
		return nil
	}
	return os.NewSyscallError("sync_file_range", err) // the next sync would not report this error again
}
