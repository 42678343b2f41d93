package records

import (
	"os"

	"golang.org/x/sys/unix"
)

// pipeModes are the kinds of files for which the kernel counts the unread bytes.
const pipeModes = os.ModeNamedPipe | os.ModeSocket

// unread returns how many bytes wait for the other process. For a socket, that includes the kernel's overhead.
func (p *pipe) unread() (int, error) {
	request := uint(unix.TIOCINQ)
	if p.isSocket {
		request = unix.SIOCOUTQ
	}
	n, err := unix.IoctlGetUint32(p.fd, request)
	return int(n), err
}

// namelessFile returns an empty file that is gone when it is closed.
func namelessFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("record", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), "record"), nil
}
