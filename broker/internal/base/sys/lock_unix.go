//go:build unix

package sys

import (
	"os"

	"golang.org/x/sys/unix"
)

// TryLock locks f for this process. The lock ends when f is closed or the process ends, however it ends.
func TryLock(f *os.File) error {
	return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
}
