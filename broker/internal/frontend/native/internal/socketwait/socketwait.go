// Package socketwait lets an event loop wait for its sockets in Go's poller, as any goroutine does. gnet would block its
// thread in epoll_wait, so each publish and each commit would need a switch of threads in the kernel.
package socketwait

import (
	"errors"
	"os"
	"reflect"
	"runtime"
	"syscall"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"
)

// Wait belongs to one loop. Any goroutine may call Interrupt and Close.
type Wait struct {
	file  *os.File // a duplicate of gnet's epoll descriptor, which is readable while one of its sockets has an event
	raw   syscall.RawConn
	ready func(fd uintptr) bool
}

// New returns errors.ErrUnsupported if events is not a gnet loop with epoll.
func New(events gnet.EventLoop) (*Wait, error) {
	epoll := field(field(reflect.ValueOf(events), "poller"), "fd") // gnet does not export it
	if runtime.GOOS != "linux" || !epoll.CanInt() {
		return nil, errors.ErrUnsupported
	}
	if err := unix.SetNonblock(int(epoll.Int()), true); err != nil { // os.NewFile needs that; epoll_wait ignores it
		return nil, err
	}
	fd, err := unix.FcntlInt(uintptr(epoll.Int()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	w := &Wait{file: os.NewFile(uintptr(fd), "epoll"), ready: func(uintptr) bool {
		n, _ := unix.Poll(fds, 0) // takes no event away from gnet
		return n != 0
	}}
	w.raw, err = w.file.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, w.file.Close())
	}
	return w, nil
}

// Reset forgets earlier calls of Interrupt.
func (w *Wait) Reset() error { return w.file.SetReadDeadline(time.Time{}) }

// Await returns when a socket has an event, after Interrupt or Close, or after an error.
func (w *Wait) Await() { _ = w.raw.Read(w.ready) }

// Interrupt ends Await, and all further calls of it until Reset.
func (w *Wait) Interrupt() { _ = w.file.SetReadDeadline(time.Unix(1, 0)) } // if this fails, so does the wait

// Close ends Await. The loop's own descriptor stays open.
func (w *Wait) Close() { _ = w.file.Close() } // nothing was written

// field returns a field of the struct that v points to, or the zero Value.
func field(v reflect.Value, name string) reflect.Value {
	v = reflect.Indirect(v)
	if v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.FieldByName(name)
}
