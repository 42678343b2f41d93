package native

import (
	"errors"
	"os"
	"reflect"
	"runtime"
	"syscall"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/broker/internal/replica"
)

// manySwitches is how often publishes must switch partitions between two sweeps for a loop to use a socketWait. With 100 busy
// partitions on three nodes, that saves a third of the latency. With one partition, its system calls would add 7%.
const manySwitches = 100

// spread counts how often the publishes of a loop have switched partitions since the last sweep.
type spread struct {
	last     *replica.Partition
	switches int
}

func (l *Loop) noteSpread(p *replica.Partition) {
	if p == l.spread.last {
		return
	}
	if l.spread = (spread{p, l.spread.switches + 1}); l.spread.switches == manySwitches {
		l.joinPoller()
	}
}

func (l *Loop) resetSpread() {
	if l.spread.switches < manySwitches {
		l.leavePoller()
	}
	l.spread = spread{}
}

// joinPoller gives the loop a socketWait. If that fails, the loop is only slower, and tries again after the next sweep.
func (l *Loop) joinPoller() {
	l.ending.RLock()
	defer l.ending.RUnlock()
	if l.ended || l.wait.Load() != nil {
		return
	}
	if w, err := newSocketWait(l.events); err == nil {
		l.wait.Store(w)
	}
}

// leavePoller closes the socketWait, which ends awaitWork. Even unused, it would wake a thread for each event.
func (l *Loop) leavePoller() {
	if w := l.wait.Swap(nil); w != nil {
		_ = w.file.Close() // nothing was written
	}
}

// socketWait lets a loop wait for its sockets in Go's poller, as any goroutine does. gnet would block its thread in
// epoll_wait, so each publish and each commit would need a switch of threads in the kernel.
//
// gnet has no hook for this, so the loop waits at the end of Run. Meanwhile gnet does not look at its queue: whoever
// adds to that must call interrupt.
type socketWait struct {
	file  *os.File // a duplicate of gnet's epoll descriptor, which is readable while one of its sockets has an event
	raw   syscall.RawConn
	ready func(fd uintptr) bool
}

// newSocketWait returns errors.ErrUnsupported if events is not a gnet loop with epoll.
func newSocketWait(events gnet.EventLoop) (*socketWait, error) {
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
	w := &socketWait{file: os.NewFile(uintptr(fd), "epoll"), ready: func(uintptr) bool {
		n, _ := unix.Poll(fds, 0) // takes no event away from gnet
		return n != 0
	}}
	if w.raw, err = w.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, w.file.Close())
	}
	return w, nil
}

// field returns a field of the struct that v points to, or the zero Value.
func field(v reflect.Value, name string) reflect.Value {
	if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.FieldByName(name)
}

// awaitWork returns when a socket has an event, or when gnet has something else to do. It may return earlier, as after an
// error: gnet then waits itself.
func (l *Loop) awaitWork() {
	w := l.wait.Load()
	if w == nil || w.file.SetReadDeadline(time.Time{}) != nil { // before the checks, so that no interrupt is lost
		return
	}
	l.mu.Lock()
	waking := l.waking
	l.mu.Unlock()
	if !waking && !l.server.taking.Load() {
		_ = w.raw.Read(w.ready)
	}
}

// awaitWorkNext has gnet call Run, and with it awaitWork, when it has served the sockets that are ready.
func (l *Loop) awaitWorkNext() {
	if l.wait.Load() != nil {
		l.mu.Lock()
		l.wakeLocked()
	}
}

// interrupt ends awaitWork. The caller has set Loop.waking or Server.taking.
func (l *Loop) interrupt() {
	if w := l.wait.Load(); w != nil {
		_ = w.file.SetReadDeadline(time.Unix(1, 0)) // if this fails, so does the wait
	}
}
