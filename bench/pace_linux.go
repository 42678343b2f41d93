package bench

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// timer lets one goroutine sleep for an exact time. Go's own timers are up to a millisecond late in an idle process.
//
// It is a timerfd in Go's network poller, so a sleeper needs no thread. A goroutine in nanosleep(2) keeps its processor
// until the runtime takes it back, and a few of those starve the goroutines that send records and read acks.
type timer struct {
	file *os.File
	conn syscall.RawConn
}

func newTimer() (*timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create a timer: %w", err)
	}
	t := &timer{file: os.NewFile(uintptr(fd), "timer")}
	if t.conn, err = t.file.SyscallConn(); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// sleep waits for d, which must be positive. It may return early.
func (t *timer) sleep(d time.Duration) {
	set := false
	_ = t.conn.Read(func(fd uintptr) (done bool) { // fails only after close
		if set {
			return true // no read is needed: setting the timer again clears it
		}
		set = unix.TimerfdSettime(int(fd), 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil
		return !set
	})
}

func (t *timer) close() { _ = t.file.Close() }
