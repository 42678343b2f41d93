package finetimer

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Timer lets one goroutine sleep for an exact time. Go's own timers are up to a millisecond late in an idle process.
//
// It is a timerfd in Go's network poller, so a sleeper needs no thread. A goroutine in nanosleep(2) keeps its processor
// until the runtime takes it back, and a few of those starve the goroutines that send records and read acks.
type Timer struct {
	file *os.File
	conn syscall.RawConn
}

// New returns a timer. The caller must close it.
func New() (*Timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create a timer: %w", err)
	}
	t := &Timer{file: os.NewFile(uintptr(fd), "timer")}
	t.conn, err = t.file.SyscallConn()
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Sleep waits for d, which must be positive. It may return early.
func (t *Timer) Sleep(d time.Duration) {
	// Read calls the function at once, and then each time that the timerfd becomes readable, until it returns true. So
	// the first call arms the timer, and the second ends the sleep. Read fails only after Close.
	armed := false
	_ = t.conn.Read(func(fd uintptr) (done bool) {
		if armed {
			return true // no read is needed: setting the timer again clears it
		}
		expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
		armed = unix.TimerfdSettime(int(fd), 0, &expiry, nil) == nil
		return !armed
	})
}

// Close frees the timer.
func (t *Timer) Close() { _ = t.file.Close() }
