//go:build !linux

package records

import (
	"os"

	"golang.org/x/sys/unix"
)

// pipeModes are the kinds of files for which the kernel counts the unread bytes.
const pipeModes = os.ModeNamedPipe

// unread returns how many bytes wait for the other process. On macOS, that is the size of either end of a pipe.
func (p *pipe) unread() (int, error) {
	var stat unix.Stat_t
	err := unix.Fstat(p.fd, &stat)
	return int(stat.Size), err
}

// namelessFile returns an empty file that is gone when it is closed.
func namelessFile() (*os.File, error) {
	file, err := os.CreateTemp("", "tidewire-record-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		_ = file.Close()
		return nil, err
	}
	return file, nil
}
