package bench

import (
	"time"

	"golang.org/x/sys/unix"
)

// exactSleeps makes the kernel wake this thread on time. By default the kernel may be up to 50 µs late to save power. The returned
// function restores the old setting.
func exactSleeps() func() {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) != nil {
		return func() {}
	}
	return func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0) }
}

// threadSleep blocks the thread for d. It may return early.
func threadSleep(d time.Duration) {
	ts := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&ts, nil)
}
